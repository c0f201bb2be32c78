//! [`State`] for the types that are stored as a simpler one.

use core::cmp::Reverse;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use core::num::{NonZero, Saturating, Wrapping};
use core::ops::Range;

use super::{Decoder, Encoder, LoadError, State, first_message, newest};
use crate::Date;
use crate::interface::{Shape, Types, Variant};

/// `to` makes the stored value. `from` returns `None` for one that `to` cannot have made. `shape` gets the stored
/// value's shape.
macro_rules! stored_as {
    ($([$($parameter:ident)?] $type:ty => $stored:ty { to: $to:expr, from: $from:expr, shape: $shape:expr })*) => {$(
        impl<$($parameter: State)?> State for $type {
            const NEWEST: u16 = <$stored>::NEWEST;
            const COPIED: Option<&'static str> = <$stored>::COPIED;

            fn shape(types: &mut Types) -> Shape {
                let shape: fn(Shape) -> Shape = $shape;
                shape(<$stored>::shape(types))
            }

            fn save(&self, output: &mut Encoder) {
                let to: fn(&Self) -> $stored = $to;
                to(self).save(output);
            }

            fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
                let from: fn($stored) -> Option<Self> = $from;
                from(<$stored>::load(input)?).ok_or_else(|| LoadError::mismatch(stringify!($type)))
            }
        }
    )*};
}

/// Gives two types with one encoding different shapes.
fn tagged(name: &str, content: Shape) -> Shape {
    Shape::Enum(vec![Variant::new(name, Some(content))])
}

stored_as! {
    [] Date => u64 {
        to: |date| date.unix_ms(),
        from: |ms| Some(Date::from_unix_ms(ms)).filter(|date| date.unix_ms() == ms),
        shape: |_| Shape::Date
    }
    [] Box<str> => String { to: |text| text.to_string(), from: |text| Some(text.into()), shape: |text| text }
    [T] Box<[T]> => Vec<T> { to: |items| items.to_vec(), from: |items| Some(items.into()), shape: |list| list }
    [T] Reverse<T> => T {
        to: |value| value.0.clone(),
        from: |value| Some(Reverse(value)),
        shape: |content| Shape::Reversed(content.into())
    }
    [T] Wrapping<T> => T {
        to: |value| value.0.clone(),
        from: |value| Some(Wrapping(value)),
        shape: |content| tagged("Wrapping", content)
    }
    [T] Saturating<T> => T {
        to: |value| value.0.clone(),
        from: |value| Some(Saturating(value)),
        shape: |content| tagged("Saturating", content)
    }
    [T] Range<T> => (T, T) {
        to: |range| (range.start.clone(), range.end.clone()),
        from: |(start, end)| Some(start..end),
        shape: |ends| tagged("Range", ends)
    }
    [] Ipv4Addr => [u8; 4] { to: Ipv4Addr::octets, from: |bytes| Some(bytes.into()), shape: |bytes| bytes }
    [] Ipv6Addr => [u8; 16] { to: Ipv6Addr::octets, from: |bytes| Some(bytes.into()), shape: |bytes| bytes }
    [] SocketAddrV4 => (Ipv4Addr, u16) {
        to: |address| (*address.ip(), address.port()),
        from: |(ip, port)| Some(SocketAddrV4::new(ip, port)),
        shape: |parts| parts
    }
    [] SocketAddrV6 => (Ipv6Addr, u16, u32, u32) {
        to: |address| (*address.ip(), address.port(), address.flowinfo(), address.scope_id()),
        from: |(ip, port, flow, scope)| Some(SocketAddrV6::new(ip, port, flow, scope)),
        shape: |parts| parts
    }
}

#[cfg(feature = "uuid")]
stored_as! {
    [] uuid::Uuid => [u8; 16] {
        to: |uuid| uuid.into_bytes(),
        from: |bytes| Some(uuid::Uuid::from_bytes(bytes)),
        shape: |_| Shape::Uuid
    }
}

// The scale and the sign of a zero are kept, because `1.0` and `1.00` print differently.
#[cfg(feature = "rust_decimal")]
stored_as! {
    [] rust_decimal::Decimal => (bool, u128, u32) {
        to: |number| (number.is_sign_negative(), number.mantissa().unsigned_abs(), number.scale()),
        from: |(is_negative, digits, scale)| {
            let mut number = rust_decimal::Decimal::try_from_i128_with_scale(digits.try_into().ok()?, scale).ok()?;
            number.set_sign_negative(is_negative);
            Some(number)
        },
        shape: |_| Shape::Decimal
    }
}

macro_rules! non_zero {
    ($($type:ty),*) => {
        stored_as! {$(
            [] NonZero<$type> => $type {
                to: |number| number.get(),
                from: NonZero::new,
                shape: |integer| Shape::NonZero(integer.into())
            }
        )*}
    };
}
non_zero!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);

/// An enum whose two variants have one value each. It is stored like a derived one.
macro_rules! two_variants {
    ($([$($parameter:ident),*] $type:ty { $first:ident($one:ty), $second:ident($other:ty) })*) => {$(
        impl<$($parameter: State),*> State for $type {
            const NEWEST: u16 = newest(&[<$one>::NEWEST, <$other>::NEWEST]);
            const COPIED: Option<&'static str> = first_message(&[<$one>::COPIED, <$other>::COPIED]);

            fn shape(types: &mut Types) -> Shape {
                Shape::Enum(vec![
                    Variant::new(stringify!($first), Some(<$one>::shape(types))),
                    Variant::new(stringify!($second), Some(<$other>::shape(types))),
                ])
            }

            fn save(&self, output: &mut Encoder) {
                match self {
                    Self::$first(value) => {
                        output.variant(stringify!($first));
                        value.save(output);
                    }
                    Self::$second(value) => {
                        output.variant(stringify!($second));
                        value.save(output);
                    }
                }
            }

            fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
                let (name, has_fields) = input.variant()?;
                match name.as_str() {
                    stringify!($first) if has_fields => <$one>::load(input).map(Self::$first),
                    stringify!($second) if has_fields => <$other>::load(input).map(Self::$second),
                    _ => Err(LoadError::unknown_variant(stringify!($type), &name)),
                }
            }

            fn commit(&mut self) {
                match self {
                    Self::$first(value) => value.commit(),
                    Self::$second(value) => value.commit(),
                }
            }
        }
    )*};
}

two_variants! {
    [T, E] Result<T, E> { Ok(T), Err(E) }
    [] IpAddr { V4(Ipv4Addr), V6(Ipv6Addr) }
    [] SocketAddr { V4(SocketAddrV4), V6(SocketAddrV6) }
}
