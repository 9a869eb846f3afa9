//! A measured figure: its rounds, the figure that it is compared with, and its target.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// A measured value: one line of the table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    /// The row, such as `W1`.
    pub work: String,
    /// The measurement, with its unit.
    pub what: String,
    /// One value for each round.
    pub rounds: Vec<f64>,
    /// The comparison, in the same unit.
    pub beside: Option<Beside>,
    /// The rounds of the released program; empty if it was not measured.
    #[serde(default)]
    pub released: Vec<f64>,
    /// The target.
    pub aim: Option<Aim>,
}

/// The same measurement of another system in the same run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Beside {
    /// The name of the other system.
    pub what: String,
    /// One value for each round.
    pub rounds: Vec<f64>,
}

/// The target for a figure's median.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Aim {
    /// At least this value.
    AtLeast(f64),
    /// At most this value.
    AtMost(f64),
    /// At least this multiple of the comparison.
    TimesAtLeast(f64),
    /// At most this multiple of the comparison.
    TimesAtMost(f64),
}

/// The comparison of the median with the target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Verdict {
    /// The target is met.
    Met,
    /// The target is missed by this share.
    Short(f64),
    /// There is no comparison to judge by.
    Open,
}

impl Figure {
    /// Creates a figure without a comparison and a target.
    #[must_use]
    pub fn new(work: &str, what: impl Into<String>, rounds: Vec<f64>) -> Self {
        Self { work: work.to_owned(), what: what.into(), rounds, beside: None, released: Vec::new(), aim: None }
    }

    /// Adds a comparison. Without rounds, there is none.
    #[must_use]
    pub fn beside(mut self, what: &str, rounds: Vec<f64>) -> Self {
        self.beside = (!rounds.is_empty()).then(|| Beside { what: what.to_owned(), rounds });
        self
    }

    /// Adds a target.
    #[must_use]
    pub fn aim(mut self, aim: Aim) -> Self {
        self.aim = Some(aim);
        self
    }

    /// Returns the median of the rounds.
    #[must_use]
    pub fn median(&self) -> f64 {
        quantile(&self.rounds, 0.5)
    }

    /// Returns the median divided by the median of the comparison.
    #[must_use]
    pub fn ratio(&self) -> Option<f64> {
        self.beside.as_ref().map(|beside| self.median() / quantile(&beside.rounds, 0.5))
    }

    /// Returns whether the target is met, if there is one.
    #[must_use]
    pub fn verdict(&self) -> Option<Verdict> {
        let (value, aim, least) = match self.aim? {
            Aim::AtLeast(aim) => (Some(self.median()), aim, true),
            Aim::AtMost(aim) => (Some(self.median()), aim, false),
            Aim::TimesAtLeast(aim) => (self.ratio(), aim, true),
            Aim::TimesAtMost(aim) => (self.ratio(), aim, false),
        };
        let Some(value) = value.filter(|value| value.is_finite()) else { return Some(Verdict::Open) };
        let short = if least { 1.0 - value / aim } else { value / aim - 1.0 };
        Some(if short > 0.0 { Verdict::Short(short) } else { Verdict::Met })
    }

    /// Returns the figure as JSON, with the rounds.
    #[must_use]
    pub fn json(&self) -> Value {
        let mut value = serde_json::to_value(self).unwrap_or_default();
        value["median"] = json!(self.median());
        value["min"] = json!(quantile(&self.rounds, 0.0));
        value["max"] = json!(quantile(&self.rounds, 1.0));
        value["ratio"] = json!(self.ratio());
        value["verdict"] = json!(self.verdict().map(|verdict| verdict.to_string()));
        value
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Met => write!(out, "met"),
            Self::Short(share) if *share < 1.0 => write!(out, "short by {:.0} %", (share * 100.0).max(1.0)),
            Self::Short(share) => write!(out, "short by {:.1} ×", share + 1.0),
            Self::Open => write!(out, "not judged"),
        }
    }
}

/// Returns a quantile (nearest rank), or NaN without values.
#[must_use]
pub fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (share * sorted.len() as f64).ceil().max(1.0) as usize;
    sorted.get(rank - 1).copied().unwrap_or(f64::NAN)
}

/// Returns a duration in milliseconds.
#[must_use]
pub fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_use_the_nearest_rank() {
        let values: Vec<f64> = (1..=100).rev().map(f64::from).collect();
        assert_eq!((quantile(&values, 0.5), quantile(&values, 0.99), quantile(&values, 1.0)), (50.0, 99.0, 100.0));
        assert_eq!(quantile(&[3.0, 1.0, 2.0], 0.5), 2.0);
        assert_eq!(quantile(&[3.0, 1.0], 0.0), 1.0);
        assert!(quantile(&[], 0.5).is_nan());
    }

    #[test]
    fn a_missed_target_shows_the_difference() {
        let figure = |aim| Figure::new("W1", "jobs/s", vec![90.0, 120.0, 80.0]).beside("a peer", vec![100.0]).aim(aim);
        let verdict = |aim| figure(aim).verdict().unwrap().to_string();
        assert_eq!(verdict(Aim::AtLeast(90.0)), "met");
        assert_eq!(verdict(Aim::AtLeast(120.0)), "short by 25 %");
        assert_eq!(verdict(Aim::AtMost(90.0)), "met");
        assert_eq!(verdict(Aim::AtMost(60.0)), "short by 50 %");
        assert_eq!(verdict(Aim::AtMost(9.0)), "short by 10.0 ×");
        assert_eq!(verdict(Aim::TimesAtLeast(0.9)), "met");
        assert_eq!(verdict(Aim::TimesAtLeast(1.5)), "short by 40 %");
        assert_eq!(verdict(Aim::TimesAtMost(0.5)), "short by 80 %");
        let alone = Figure::new("W1", "jobs/s", vec![1.0]).beside("a peer", Vec::new()).aim(Aim::TimesAtLeast(1.0));
        assert_eq!((alone.verdict(), alone.ratio()), (Some(Verdict::Open), None));
        assert_eq!(Figure::new("W1", "jobs/s", vec![1.0]).verdict(), None);
    }
}
