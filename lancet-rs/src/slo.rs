//! Service level objectives (SLOs) such as `p99:500us`.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::percentiles::Estimate;
use crate::phases::parse_duration;
use crate::report::span;

/// A limit for a latency percentile.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Slo {
    pub(crate) percentile: f64,
    pub(crate) limit_us: f64,
}

/// The comparison of a measurement with an SLO.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Verdict {
    /// The measured percentile is within the limit.
    pub(crate) met: bool,
    /// The whole confidence interval is on the same side of the limit.
    pub(crate) significant: bool,
}

impl Slo {
    /// A run without requests does not meet an SLO.
    pub(crate) fn judge(&self, estimate: Option<&Estimate>) -> Verdict {
        let Some(estimate) = estimate else { return Verdict { met: false, significant: false } };
        let met = estimate.value.or_infinity() <= self.limit_us;
        let bound = if met { estimate.high } else { estimate.low };
        let significant = bound.is_some_and(|bound| (bound.or_infinity() <= self.limit_us) == met);
        Verdict { met, significant }
    }
}

impl FromStr for Slo {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.strip_prefix(['p', 'P']).and_then(|rest| rest.split_once(':'));
        let (percentile, limit) = parts.ok_or("write pPERCENTILE:LIMIT, as in p99:500us")?;
        let percentile =
            percentile.parse().ok().filter(|&percent| percent > 0.0 && percent < 100.0);
        let percentile =
            percentile.ok_or("the percentile must be above 0 and below 100, as in p99 or p99.9")?;
        // A bare number would mean seconds, which is rarely intended here.
        if !limit.ends_with(char::is_alphabetic) {
            return Err("the limit needs a unit, as in p99:500us or p99:2ms".to_owned());
        }
        let limit = parse_duration(limit).map_err(|error| error.to_string())?;
        #[allow(clippy::cast_precision_loss, reason = "at most a day")]
        Ok(Self { percentile, limit_us: limit.as_nanos() as f64 / 1e3 })
    }
}

impl fmt::Display for Slo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{} <= {}", self.percentile, span(Some(self.limit_us)))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.met, self.significant) {
            (true, true) => "met",
            (true, false) => "probably met",
            (false, false) => "probably violated",
            (false, true) => "violated",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::percentiles::Latency;

    #[test]
    fn parsing_names_the_mistake() {
        assert_eq!("p99.9:2ms".parse(), Ok(Slo { percentile: 99.9, limit_us: 2_000.0 }));
        for (text, advice) in [
            ("99:500us", "p99:500us"),
            ("p999:1ms", "p99.9"),
            ("pNaN:1ms", "above 0"),
            ("p99:500", "needs a unit"),
            ("p99:0us", "at least 1us"),
        ] {
            let error = text.parse::<Slo>().unwrap_err();
            assert!(error.contains(advice), "{text}: {error}");
        }
    }

    #[test]
    fn the_interval_decides_whether_a_verdict_is_significant() {
        let judge = |low, value, high: Option<f64>, unanswered| {
            let at = |us| Latency { us, unanswered };
            let (value, low, high) = (at(value), Some(at(low)), high.map(at));
            let estimate = Estimate { percentile: 99.0, value, low, high, batches_in_tail: 20 };
            Slo { percentile: 99.0, limit_us: 500.0 }.judge(Some(&estimate)).to_string()
        };
        assert_eq!(judge(400.0, 450.0, Some(500.0), false), "met");
        assert_eq!(judge(400.0, 450.0, Some(501.0), false), "probably met");
        assert_eq!(judge(400.0, 450.0, None, false), "probably met");
        assert_eq!(judge(490.0, 510.0, None, false), "probably violated");
        assert_eq!(judge(505.0, 510.0, None, false), "violated");
        assert_eq!(judge(100.0, 100.0, None, true), "violated", "a timeout below the limit");
    }
}
