//! Keeps one alert for each node that is unfit, or suspended for a queue.

use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::record::Record;
use std::collections::BTreeMap;

/// Trouble is reported once so many checks have seen it. There is one check a second.
const BAD_CHECKS: u32 = 3;
/// Trouble is over after so many good checks in a row. So a node that flaps keeps its one alert.
const GOOD_CHECKS: u32 = 30;
/// An alert quotes so much of a job's error.
const ERROR_CHARS: usize = 300;

/// The recent checks of one node.
#[derive(Clone, Copy, Default)]
struct Checks {
    bad: u32,
    good_in_a_row: u32,
}

impl Checks {
    /// Counts a check, and returns whether the node should have an alert now.
    fn count(&mut self, is_bad: bool, has_alert: bool) -> bool {
        if is_bad {
            self.bad = self.bad.saturating_add(1);
            self.good_in_a_row = 0;
            return has_alert || self.bad >= BAD_CHECKS;
        }

        self.good_in_a_row = self.good_in_a_row.saturating_add(1);
        if self.good_in_a_row < GOOD_CHECKS {
            return has_alert;
        }
        self.bad = 0;
        false
    }
}

/// The checks of each node, within this term of the dispatcher.
#[derive(Default)]
pub(super) struct UnfitNodes(BTreeMap<NodeId, Checks>);

impl UnfitNodes {
    /// Returns the records for the trouble that has begun or ended.
    pub(super) fn check(&mut self, ledger: &Ledger) -> Vec<Record> {
        let mut records = Vec::new();
        self.0.retain(|node, _| ledger.node(*node).is_some());

        // Without a channel, the ledger opens no alert for a node.
        let is_heard = !ledger.settings().alert_to.is_empty();

        // Nobody knows whether a node that is away has been mended, so its alert stays as it is.
        for row in ledger.nodes().filter(|row| row.node_state == NodeState::Online) {
            let subject = Subject::Node(row.name.clone());
            let has_alert = ledger.has_condition(&subject, WorkKind::Fitness);
            let is_bad = row.why_unfit().is_some() || row.suspensions().next().is_some();

            let needs_alert = self.0.entry(row.id).or_default().count(is_bad, has_alert);
            if needs_alert != has_alert && (is_heard || has_alert) {
                let why = row.why_unfit().cloned().or_else(|| describe_suspension(ledger, row));
                records.push(Record::AlertCondition(Box::new(subject), WorkKind::Fitness, why));
            }
        }
        records
    }
}

fn describe_suspension(ledger: &Ledger, row: &NodeRow) -> Option<String> {
    let (queue, streak) = row.suspensions().next()?;
    let failures = streak.failures;
    let mut text = format!(
        "it is suspended from the queue `{queue}`: {failures} attempts in a row failed on this node while attempts on \
         other nodes succeeded"
    );

    // The job may have gone on elsewhere, or may have been deleted.
    let attempts = ledger.job(streak.last_job).into_iter().flat_map(|job| job.attempts);
    let mut errors = attempts.filter(|attempt| attempt.node == row.id).filter_map(|attempt| attempt.end?.error);
    if let Some(error) = errors.next_back() {
        text.push_str(&format!(". Last error (job {}): ", streak.last_job));
        text.extend(error.message.text().chars().take(ERROR_CHARS));
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the checks at which an alert opens or closes.
    fn changes(is_bad: impl Fn(u32) -> bool) -> Vec<u32> {
        let mut checks = Checks::default();
        let mut changes = Vec::new();
        for at in 0..200 {
            let has_alert = changes.len() % 2 == 1;
            if checks.count(is_bad(at), has_alert) != has_alert {
                changes.push(at);
            }
        }
        changes
    }

    #[test]
    fn a_node_that_flaps_has_one_alert_and_rare_hiccups_have_none() {
        assert_eq!(changes(|at| at <= 100), [2, 130]);
        assert_eq!(changes(|at| at <= 100 && at % 10 == 0), [20, 130]);
        assert!(changes(|at| at % 40 == 0).is_empty());
    }
}
