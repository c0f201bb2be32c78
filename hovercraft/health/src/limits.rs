//! Limits as the admin endpoint sends them.

use core::time::Duration;

use hovercraft::limits::Limits;
use serde::{Deserialize, Serialize};

/// The value of one limit.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Value {
    Time(Duration),
    Count(u32),
    /// In bytes.
    Size(u64),
}

/// Defines [`Values`], and its conversions, from one list of the limits.
macro_rules! values {
    (times: $($time:ident = $time_us:ident),*; counts: $($count:ident),*; sizes: $($size:ident: $type:ty),*) => {
        /// All limits. Times are in microseconds, sizes in bytes.
        #[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
        pub struct Values {
            $($time_us: u64,)*
            $(pub(crate) $count: u32,)*
            $($size: $type,)*
        }

        impl From<Limits> for Values {
            fn from(limits: Limits) -> Self {
                Self {
                    $($time_us: u64::try_from(limits.$time.as_micros()).unwrap_or(u64::MAX),)*
                    $($count: limits.$count,)*
                    $($size: limits.$size,)*
                }
            }
        }

        impl From<Values> for Limits {
            fn from(values: Values) -> Self {
                Self {
                    $($time: Duration::from_micros(values.$time_us),)*
                    $($count: values.$count,)*
                    $($size: values.$size,)*
                }
            }
        }

        /// Each limit's name, and its value.
        pub fn list(limits: &Limits) -> Vec<(&'static str, Value)> {
            vec![
                $((stringify!($time), Value::Time(limits.$time)),)*
                $((stringify!($count), Value::Count(limits.$count)),)*
                $((stringify!($size), Value::Size(limits.$size.into())),)*
            ]
        }
    };
}

values! {
    times: unordered_expiry = unordered_expiry_us, packet_life = packet_life_us, answer_ttl = answer_ttl_us,
        plain_window = plain_window_us, copies_within = copies_within_us, session_expiry = session_expiry_us;
    counts: plain_ids_max, sessions_max, session_window;
    sizes: reply_keep_max: u32, replies_bytes_max: u64, request_max: u32, reply_max: u32
}
