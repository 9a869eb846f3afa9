//! Says why a job or a group has failed, in as many words as fit into a message.

use crate::ledger::Ledger;
use crate::ledger::jobs::JobFilter;
use relais_protocol::alerts::alert::Cause;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::why;

/// A message has so many lines of output, so many characters of them, and so many of the error.
const OUTPUT_LINES: usize = 15;
const OUTPUT_CHARS: usize = 1_500;
const ERROR_CHARS: usize = 500;
/// So many members of a group are read to find one that has failed.
const MEMBERS_SEARCHED: usize = 1_000;

pub(super) fn cause_of(job: &Job) -> Cause {
    let error =
        job.error.as_ref().map(|error| error.message.shortened(&|text| text.chars().take(ERROR_CHARS).collect()));
    let end = job.attempts.last().and_then(|last| last.end.as_ref());
    Cause {
        text: error.unwrap_or_default(),
        output: end.map(|end| last_lines(&end.output_tail)).unwrap_or_default(),
        job: Some(job.id),
    }
}

/// Returns as much of the end of some output as fits in a message.
fn last_lines(output: &[u8]) -> String {
    let output = String::from_utf8_lossy(output);
    let lines: Vec<&str> = output.trim_end().lines().collect();
    let first_line = lines.len().saturating_sub(OUTPUT_LINES);
    let text = lines[first_line..].join("\n");

    let surplus = text.chars().count().saturating_sub(OUTPUT_CHARS);
    text.chars().skip(surplus).collect()
}

impl Ledger {
    /// Says why a job or a group has failed.
    pub(in crate::ledger) fn cause_of_failure(&self, id: JobId) -> Cause {
        let Some(group) = self.group_with_id(id).and_then(|id| self.group(id)) else {
            return self.job(id).as_ref().map(cause_of).unwrap_or_default();
        };

        let states = vec![StateName::Failed, StateName::Expired];
        let failed: u64 = states.iter().map(|state| group.counts[*state as usize]).sum();
        let filter = JobFilter { states, group: Some(group.row.id), ..JobFilter::default() };

        let member = self.list_without_index(&filter, None, 1, MEMBERS_SEARCHED).0.pop();
        let example = member.as_ref().map(cause_of);
        let halt = group.row.halt.filter(|_| example.is_none()).map(|halt| halt.wish.reason);
        let reason = why::members_failed(failed, group.row.count, example.as_ref().map(|cause| &cause.text), halt);

        let cause = example.unwrap_or(Cause { job: Some(id), ..Cause::default() });
        Cause { text: self.stored_reason(reason), ..cause }
    }
}
