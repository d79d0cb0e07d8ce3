//! Jitter and loss on the links between regions.

use std::str::FromStr;
use std::time::Duration;

use seams::Rng;

/// Resolution of a loss rate.
const MILLION: u32 = 1_000_000;
/// Beyond this percentage TCP makes no progress.
const LOSS_PERCENT_MAX: f64 = 50.0;

/// A share of packets, written as a percentage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Loss {
    per_million: u32,
}

impl FromStr for Loss {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let percent = text.strip_suffix('%').and_then(|n| n.parse::<f64>().ok());
        let percent = percent.filter(|percent| (0.0..=LOSS_PERCENT_MAX).contains(percent));
        let percent = percent
            .ok_or_else(|| format!("use a percentage up to {LOSS_PERCENT_MAX}%, such as 1%"))?;
        let per_million = (percent / 100.0 * f64::from(MILLION)).round() as u32;
        Ok(Self { per_million })
    }
}

/// Jitter and loss on the links between regions. The default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Impairment {
    /// Each packet is delayed by a random time up to this, which also reorders packets.
    pub jitter: Duration,
    /// The share of packets that is dropped.
    pub loss: Loss,
}

impl Impairment {
    /// The additional delay of one packet; `None` if it is dropped.
    pub(super) fn draw(self, rng: &dyn Rng) -> Option<Duration> {
        let is_lost = rng.below(MILLION.into()) < self.loss.per_million.into();
        let jitter = u64::try_from(self.jitter.as_micros()).unwrap_or(u64::MAX);
        (!is_lost).then(|| Duration::from_micros(rng.below(jitter)))
    }
}

#[cfg(test)]
mod tests {
    use seams::SeededRng;

    use super::*;

    #[test]
    fn packets_are_dropped_at_the_rate_and_delayed_within_the_jitter() {
        let rng = SeededRng::new(1);
        let draws = |impairment: Impairment| -> Vec<Duration> {
            (0..10_000).filter_map(|_| impairment.draw(&rng)).collect()
        };
        assert_eq!(draws(Impairment::default()), [Duration::ZERO; 10_000]);
        let jitter = Duration::from_millis(4);
        let loss = "2.5%".parse().unwrap();
        let delays = draws(Impairment { jitter, loss });
        assert!((9_700..9_800).contains(&delays.len()), "{}", delays.len());
        let longest = *delays.iter().max().unwrap();
        assert!((jitter * 9 / 10..jitter).contains(&longest), "{longest:?}");
    }

    #[test]
    fn invalid_rates_are_rejected() {
        for text in ["1", "-1%", "51%", "NaN%", "%"] {
            assert!(text.parse::<Loss>().is_err(), "{text}");
        }
    }
}
