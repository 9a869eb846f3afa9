//! Lets the reports of busy external workers share an entry with the next submits.
//!
//! While workers keep up with a producer, submits and reports take turns, and each would get an entry of its own. An entry
//! costs as much as dozens of jobs. So many reports wait a moment for the producer that has just got its answer. Any other
//! record ends the wait, such as the lease for a worker that can get more jobs.

use relais_protocol::record::{Outcome, Outcomes, Record};
use relais_protocol::time::Mono;

/// Fewer submits or reports than this cause no wait.
const MANY: usize = 8;
/// How long after its answer a producer is expected back, in ms.
const RETURN_MS: u64 = 8;

#[derive(Default)]
pub(super) struct JointReports {
    submits_expected_until: Option<Mono>,
}

impl JointReports {
    pub(super) fn note_commit(&mut self, now: Mono, outcomes: &Outcomes) {
        let submits = outcomes.each.iter().filter(|outcome| matches!(outcome, Outcome::Submitted { .. })).count();
        self.submits_expected_until = (submits >= MANY).then(|| now.plus(RETURN_MS));
    }

    /// Returns for how many more ms reports may wait.
    pub(super) fn wait_ms(&self, now: Mono) -> u64 {
        self.submits_expected_until.map_or(0, |until| until.since(now))
    }

    /// Returns whether the records of the next entry should wait.
    pub(super) fn holds_back<'a>(&self, now: Mono, records: impl Iterator<Item = &'a Record>) -> bool {
        if self.wait_ms(now) == 0 {
            return false;
        }

        let mut records = records.peekable();
        records.peek().is_some()
            && records.all(|record| matches!(record, Record::LeaseEnds(ends) if ends.len() >= MANY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::ids::{Fence, JobId};
    use relais_protocol::jobs::lease::{LeaseEnd, LeaseOutcome};
    use relais_protocol::jobs::state::StateName;

    fn after_submits(count: usize) -> JointReports {
        let submitted = Outcome::Submitted { id: JobId(1), deduplicated: false, state: StateName::Queued };
        let mut joint = JointReports::default();
        joint.note_commit(Mono(0), &Outcomes { each: vec![submitted; count], ..Outcomes::default() });
        joint
    }

    fn reports(count: usize) -> Record {
        Record::LeaseEnds(vec![LeaseEnd { job: JobId(1), fence: Fence(1), how: LeaseOutcome::Released }; count])
    }

    #[test]
    fn only_many_reports_wait_and_only_just_after_many_submits() {
        let busy = after_submits(MANY);
        assert!(busy.holds_back(Mono(1), [reports(MANY)].iter()));

        assert!(!busy.holds_back(Mono(RETURN_MS), [reports(MANY)].iter()));
        assert!(!busy.holds_back(Mono(1), [reports(MANY), Record::Tick].iter()));
        assert!(!busy.holds_back(Mono(1), [reports(2)].iter()));
        assert!(!busy.holds_back(Mono(1), [].iter()));
        assert!(!after_submits(1).holds_back(Mono(1), [reports(MANY)].iter()));
    }
}
