//! Distributions with real parameters, under the names of the original Lancet.
//!
//! Requests carry whole numbers. A draw is rounded up or down at random, in proportion to its fraction, so the mean is
//! kept: `5.26` is 6 in 26 % of the requests, and otherwise 5.
#![allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "values are at most 2^40, and the casts saturate"
)]

use core::str::FromStr;

use anyhow::{Context as _, bail, ensure};
use rand::{Rng, RngExt};
use rand_distr::{Gamma, LogNormal};

use super::quantity::{QUANTITY_MAX, Quantity, probability};

/// An unbounded distribution is clamped to a value that at most this share of its draws exceeds.
const TAIL: f64 = 1e-6;

/// The quantile of the standard normal distribution at `1 - TAIL`.
const NORMAL_TAIL: f64 = 4.7534;

/// The sizes of keys and values in Facebook's caches, by their names in Lancet.
pub(crate) const ALIASES: [(&str, &str); 2] =
    [("fb_key", "gev:30.7984:8.20449:0.078688"), ("fb_val", "pareto:15:214.476:0.348238")];

const FORMS: &str = "write N, fixed:N, exp:MEAN, uni:N, uni:LOW:HIGH, bimodal:LOW:HIGH:SHARE_OF_LOW, \
    lognorm:MU:SIGMA, pareto:LOCATION:SCALE:SHAPE, gev:LOCATION:SCALE:SHAPE, gamma:SHAPE:SCALE or rr:N";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Distribution {
    form: Form,
    max: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Whole(Quantity),
    Inverse(Inverse),
    LogNormal(LogNormal<f64>),
    Gamma(Gamma<f64>),
    /// Counts from 0 to the maximum, repeatedly. It holds the next value.
    RoundRobin(u64),
}

/// A distribution that is drawn by inverting its cumulative distribution function.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Inverse {
    /// The first value with the probability, and otherwise the second.
    Bimodal(f64, f64, f64),
    /// Location, scale and shape. With shape 0 this is an exponential distribution.
    Pareto(f64, f64, f64),
    /// The generalized extreme value distribution: location, scale and shape.
    Gev(f64, f64, f64),
}

impl Distribution {
    pub(crate) fn draw(&mut self, random: &mut impl Rng) -> u64 {
        let real = match &mut self.form {
            Form::Whole(quantity) => return quantity.draw(random),
            Form::RoundRobin(next) => {
                return core::mem::replace(next, (*next + 1) % (self.max + 1));
            }
            Form::Inverse(inverse) => inverse.quantile(random.random()),
            Form::LogNormal(distribution) => random.sample(*distribution),
            Form::Gamma(distribution) => random.sample(*distribution),
        };
        ((real + random.random::<f64>()) as u64).min(self.max)
    }

    /// The greatest number that can be drawn.
    pub(crate) fn max(&self) -> u64 {
        self.max
    }
}

impl Inverse {
    fn quantile(self, share: f64) -> f64 {
        // (x^-shape - 1) / shape, which tends to -ln x.
        let power = |x: f64, shape: f64| {
            if shape == 0.0 { -x.ln() } else { (-shape * x.ln()).exp_m1() / shape }
        };
        match self {
            Self::Bimodal(first, _, probability) if share < probability => first,
            Self::Bimodal(_, second, _) => second,
            Self::Pareto(location, scale, shape) => location + scale * power(1.0 - share, shape),
            Self::Gev(location, scale, shape) => location + scale * power(-share.ln(), shape),
        }
    }
}

impl FromStr for Distribution {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        if let Ok(quantity) = text.parse::<Quantity>() {
            return Ok(Self { form: Form::Whole(quantity), max: quantity.max() });
        }
        let real = |text: &str| text.parse().ok().filter(|it: &f64| it.is_finite()).context(FORMS);
        let unsigned = |text: &str| {
            let value = real(text)?;
            ensure!(value >= 0.0, "{text} must not be negative");
            Ok(value)
        };
        let below = |text: &str| {
            let count = text.parse().ok().filter(|count| (1..=QUANTITY_MAX).contains(count));
            count.map(|count| count - 1).context("N must be a whole number from 1 to 2^40")
        };
        let clamped = |inverse: Inverse| (Form::Inverse(inverse), inverse.quantile(1.0 - TAIL));
        let (form, max) = match *text.split(':').collect::<Vec<_>>() {
            [value] | ["fixed", value] => clamped(Inverse::Bimodal(unsigned(value)?, 0.0, 1.0)),
            ["exp", mean] => clamped(Inverse::Pareto(0.0, unsigned(mean)?, 0.0)),
            ["uni", n] => (Form::Whole(Quantity::Uniform(0, below(n)?)), below(n)? as f64),
            ["uni", _, _] => bail!("LOW and HIGH must be whole numbers, with LOW not above HIGH"),
            ["rr", n] => (Form::RoundRobin(0), below(n)? as f64),
            ["bimodal", low, high, share] => {
                let (low, high) = (unsigned(low)?, unsigned(high)?);
                (Form::Inverse(Inverse::Bimodal(low, high, probability(share)?)), low.max(high))
            }
            ["pareto", location, scale, shape] => {
                clamped(Inverse::Pareto(real(location)?, unsigned(scale)?, real(shape)?))
            }
            ["gev", location, scale, shape] => {
                clamped(Inverse::Gev(real(location)?, unsigned(scale)?, real(shape)?))
            }
            ["lognorm", mu, sigma] => {
                let (mu, sigma) = (real(mu)?, unsigned(sigma)?);
                (Form::LogNormal(LogNormal::new(mu, sigma)?), (mu + NORMAL_TAIL * sigma).exp())
            }
            ["gamma", shape, scale] => {
                let (shape, scale, t) = (real(shape)?, real(scale)?, -TAIL.ln());
                // Bernstein's bound on the tail.
                let max = scale * (shape + (2.0 * shape * t).sqrt() + t);
                (Form::Gamma(Gamma::new(shape, scale)?), max)
            }
            _ => bail!(FORMS),
        };
        ensure!(max <= QUANTITY_MAX as f64, "{max:e} is too large: at most {QUANTITY_MAX}");
        Ok(Self { form, max: max.ceil() as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::{Purpose, stream};

    fn sorted_draws(text: &str) -> Vec<u64> {
        let mut distribution: Distribution = text.parse().unwrap();
        let mut random = stream(1, 0, Purpose::Requests);
        let mut draws: Vec<u64> = (0..40_000).map(|_| distribution.draw(&mut random)).collect();
        draws.sort_unstable();
        assert!(draws[draws.len() - 1] <= distribution.max(), "{text}");
        draws
    }

    #[test]
    fn draws_have_the_mean_median_and_p90_of_their_distribution() {
        // The expected values follow from each distribution's closed forms.
        for (text, expected) in [
            ("exp:100.5", [100.5, 69.7, 231.4]),
            ("uni:1000", [499.5, 500.0, 900.0]),
            ("rr:1000", [499.5, 500.0, 900.0]),
            ("lognorm:5:0.5", [168.2, 148.4, 281.7]),
            ("gamma:2:50", [100.0, 83.9, 194.5]),
            (ALIASES[0].1, [36.2, 33.8, 51.0]),
            (ALIASES[1].1, [344.1, 183.1, 772.3]),
        ] {
            let draws = sorted_draws(text);
            let mean = draws.iter().sum::<u64>() as f64 / draws.len() as f64;
            let found = [mean, draws[20_000] as f64, draws[36_000] as f64];
            let is_near = found.iter().zip(expected).all(|(it, to)| (it / to - 1.0).abs() < 0.03);
            assert!(is_near, "{text}: {found:?}");
        }
    }

    #[test]
    fn a_fraction_keeps_its_mean() {
        for (text, mean) in [("5.26", 5.26), ("0.75", 0.75), ("bimodal:5.26:52.6:0.9", 9.994)] {
            let found = sorted_draws(text).iter().sum::<u64>() as f64 / 40_000.0;
            assert!((found / mean - 1.0).abs() < 0.03, "{text}: {found}");
        }
    }

    #[test]
    fn invalid_distributions_name_their_fault() {
        for (text, words) in [
            ("normal:1:2", "write N"),
            ("nan", "write N"),
            ("-1.5", "negative"),
            ("uni:0", "from 1"),
            ("uni:9:3", "not above"),
            ("lognorm:100:1", "too large"),
            ("pareto:0:1:50", "too large"),
            ("gamma:0:1", "shape"),
            ("bimodal:1.5:2:3", "probability"),
        ] {
            let error = text.parse::<Distribution>().unwrap_err().to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
