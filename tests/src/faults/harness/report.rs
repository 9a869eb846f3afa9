//! The results of all runs of a fault, and the table that shows them.

use crate::faults::Fault;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

/// The length limit of the explanation in the table.
const REASON_MAX: usize = 300;

/// The result of one run. It is filled during the run, so a failed run keeps what it had.
#[derive(Clone, Debug, Default)]
pub struct RunResult {
    /// The number of acknowledged jobs.
    pub acknowledged: usize,
    /// The number of acknowledged jobs that are missing from the record.
    pub lost: usize,
    /// The number of keys with two jobs, and of jobs with a second terminal state.
    pub duplicates: usize,
    /// The longest time between two acknowledgements.
    pub unavailable: Duration,
    /// Figures for the report.
    pub notes: Vec<String>,
}

/// The results of all runs of a fault.
#[derive(Clone, Debug)]
pub struct FaultReport {
    id: &'static str,
    title: &'static str,
    runs: BTreeMap<&'static str, usize>,
    acknowledged: usize,
    lost: usize,
    duplicates: usize,
    unavailable: Duration,
    notes: Vec<String>,
    failures: Vec<String>,
}

impl FaultReport {
    /// Creates a report without runs.
    #[must_use]
    pub fn of(fault: &Fault) -> Self {
        Self {
            id: fault.id,
            title: fault.title,
            runs: BTreeMap::new(),
            acknowledged: 0,
            lost: 0,
            duplicates: 0,
            unavailable: Duration::ZERO,
            notes: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Returns the number of the fault.
    #[must_use]
    pub fn id(&self) -> &'static str {
        self.id
    }

    /// Adds a run of a variant with its result, and the failure if there was one.
    pub fn add(&mut self, variant: &'static str, result: RunResult, failure: Option<String>) {
        let named = |text: String| if variant.is_empty() { text } else { format!("{variant}: {text}") };
        self.acknowledged += result.acknowledged;
        self.lost += result.lost;
        self.duplicates += result.duplicates;
        self.unavailable = self.unavailable.max(result.unavailable);
        *self.runs.entry(variant).or_default() += 1;
        self.notes.extend(result.notes.into_iter().map(named));
        self.failures.extend(failure.map(named));
    }

    /// Returns whether every run passed and no job was lost or duplicated.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.failures.is_empty() && self.lost == 0 && self.duplicates == 0
    }

    /// Returns the failures.
    #[must_use]
    pub fn failures(&self) -> &[String] {
        &self.failures
    }

    /// Returns the notes of all runs.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    fn count(&self) -> usize {
        self.runs.values().sum()
    }

    fn verdict(&self) -> &'static str {
        if self.is_good() { "ok" } else { "FAILED" }
    }

    fn reason(&self) -> String {
        if let Some(first) = self.failures.first() {
            return format!("{} of {} runs: {first}", self.failures.len(), self.count());
        }
        let mut parts: Vec<String> = Vec::new();
        if self.runs.len() > 1 {
            parts.push(self.runs.iter().map(|(name, count)| format!("{name} ×{count}")).collect::<Vec<_>>().join(", "));
        }
        parts.extend(self.notes.last().cloned());
        parts.join("; ")
    }
}

/// Returns the table.
#[must_use]
pub fn table(rows: &[FaultReport]) -> String {
    let mut text = String::new();
    let head = ["fault", "what breaks", "runs", "acked", "lost", "dup", "worst gap", "verdict"];
    let width = rows.iter().map(|row| row.title.chars().count()).max().unwrap_or(0).max(head[1].len());
    let line = |cells: [&str; 8], reason: &str| {
        let [id, title, runs, acked, lost, duplicates, gap, verdict] = cells;
        format!(
            "{id:<6}{title:<width$}  {runs:>4}  {acked:>7}  {lost:>4}  {duplicates:>3}  {gap:>10}  {verdict:<8}{reason}"
        )
    };
    // Writing to a `String` can't fail.
    let _ = writeln!(text, "{}", line(head, "why"));
    for row in rows {
        let cells = [
            row.id,
            row.title,
            &row.count().to_string(),
            &row.acknowledged.to_string(),
            &row.lost.to_string(),
            &row.duplicates.to_string(),
            &format!("{} ms", row.unavailable.as_millis()),
            row.verdict(),
        ];
        let reason: String = row.reason().replace('\n', " ").chars().take(REASON_MAX).collect();
        let _ = writeln!(text, "{}", line(cells, &reason));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULT: Fault = Fault { id: "F0", title: "nothing", variants: &[] };

    #[test]
    fn losses_and_failures_fail_a_row() {
        let mut row = FaultReport::of(&FAULT);
        row.add(
            "a",
            RunResult { acknowledged: 7, unavailable: Duration::from_millis(90), ..RunResult::default() },
            None,
        );
        assert_eq!(row.verdict(), "ok");
        assert!(table(std::slice::from_ref(&row)).contains("90 ms"), "{}", table(&[row]));
        let mut lossy = row.clone();
        lossy.add("a", RunResult { lost: 1, ..RunResult::default() }, None);
        assert!(!lossy.is_good());
        row.add("a", RunResult::default(), Some("no dispatcher".to_owned()));
        assert_eq!((row.verdict(), row.reason().as_str()), ("FAILED", "1 of 2 runs: a: no dispatcher"));
    }
}
