//! The consistency check of the ledger. It runs in tests and after each step of the simulator.

use crate::ledger::Ledger;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;

/// A description of the first violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation(pub String);

impl Ledger {
    /// Checks every index against the rows. This reads all jobs into memory.
    ///
    /// # Errors
    /// If an index does not match the rows.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        let mut jobs = Vec::new();
        self.each_job(|job| jobs.push(job.clone()));

        let violation = jobs
            .iter()
            .find_map(|job| check_job(job, !self.lineage().is_empty()).or_else(|| self.check_unique_key(job)))
            .or_else(|| self.check_dependencies(&jobs))
            .or_else(|| self.schedules.check(self.ahead_until()))
            .or_else(|| self.check_groups(&jobs))
            .or_else(|| self.check_files(&jobs))
            .or_else(|| self.workflows.check(&jobs))
            .or_else(|| self.services.check(&jobs))
            .or_else(|| self.jobs.check(&self.overlay, &jobs))
            .or_else(|| self.check_queues(&jobs))
            .or_else(|| self.check_deadlines(&jobs))
            .or_else(|| self.alerts.check(&jobs))
            .or_else(|| self.check_nodes(&jobs));
        violation.map_or(Ok(()), |text| Err(Violation(text)))
    }
}

fn check_job(job: &Job, may_be_merged: bool) -> Option<String> {
    let last = job.attempts.last();
    let runs = last.is_some_and(|attempt| attempt.end.is_none());
    match job.state {
        JobState::Running { fence, .. } if !runs || last.is_none_or(|attempt| attempt.fence != fence) => {
            return Some(format!("job {} is running, but its last attempt is not", job.id));
        }
        JobState::Running { .. } => {}
        _ if runs => return Some(format!("job {} is not running, but its last attempt is", job.id)),
        _ => {}
    }

    // A merge puts the attempt that counts last.
    let mut fences: Vec<_> = job.attempts.iter().map(|attempt| attempt.fence).collect();
    if let Some(last) = fences.pop_if(|_| may_be_merged) {
        fences.insert(fences.partition_point(|fence| *fence < last), last);
    }
    if fences.windows(2).any(|pair| pair[0] >= pair[1]) {
        return Some(format!("the fencing tokens of job {} do not increase", job.id));
    }
    let has_end_time = job.finished_at.is_some();
    (job.state.is_terminal() != has_end_time)
        .then(|| format!("job {} is {:?}, but its end time is {:?}", job.id, job.state, job.finished_at))
}
