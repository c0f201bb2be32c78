//! The metrics of a typed service's methods.

use core::fmt;
use core::time::Duration;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use r2p2::service::calls::{CallReport, DURATION_BOUNDS_NS};

use crate::http::metrics::describe;

type NoLabels = [(&'static str, &'static str); 0];

/// Whether [`encode`] uses this name of a service's metric.
pub(super) fn has_name(calls: &CallReport, name: &str) -> bool {
    let names = ["method_calls", "method_errors", "method_rejections", "method_duration_seconds"];
    !calls.rejections.is_empty() && names.contains(&name)
}

pub(super) fn encode(calls: &CallReport, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    if calls.rejections.is_empty() {
        return Ok(());
    }
    let all = calls.methods.iter().map(|method| (method.name, method.calls));
    counter(encoder, "service_method_calls", "Calls that this node has executed", "method", all)?;
    let errors = calls.methods.iter().map(|method| (method.name, method.errors));
    let help = "Calls that returned an error or were rejected";
    counter(encoder, "service_method_errors", help, "method", errors)?;
    let help = "Calls that the service has rejected";
    counter(
        encoder,
        "service_method_rejections",
        help,
        "reason",
        calls.rejections.iter().copied(),
    )?;

    let help = "The time in a method. Only a sample of the fast calls is timed";
    let mut family = encoder.encode_descriptor(
        "service_method_duration",
        help,
        Some(&Unit::Seconds),
        MetricType::Histogram,
    )?;
    let seconds = |nanoseconds| Duration::from_nanos(nanoseconds).as_secs_f64();
    for method in &calls.methods {
        let bounds = DURATION_BOUNDS_NS.into_iter().map(seconds).chain([f64::INFINITY]);
        let buckets = Vec::from_iter(bounds.zip(method.durations));
        let label = [("method", method.name)];
        let sum = seconds(method.duration_sum_ns);
        family.encode_family(&label)?.encode_histogram::<NoLabels>(
            sum,
            method.calls,
            &buckets,
            None,
        )?;
    }
    Ok(())
}

fn counter(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    label: &'static str,
    mut counts: impl Iterator<Item = (&'static str, u64)>,
) -> fmt::Result {
    let mut family = describe(encoder, name, help, MetricType::Counter)?;
    counts.try_for_each(|(value, count)| {
        family.encode_family(&[(label, value)])?.encode_counter::<NoLabels, _, u64>(&count, None)
    })
}
