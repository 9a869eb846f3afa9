//! Adds groups to the ledger, with what their members are made from.

use super::{Entry, inputs_key, spec_key};
use crate::ledger::Ledger;
use crate::rows::tables;
use relais_protocol::codec;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::group::{
    GroupId, GroupInputs, GroupRow, GroupSize, GroupSpec, GroupSubmit, MEMBERS_MAX, WINDOW_MAX,
};
use relais_protocol::jobs::job::JobPosition;
use relais_protocol::record::{Outcome, Refusal};

/// The approximate size of the inputs in one row, in bytes.
const INPUT_BYTES_PER_ROW: usize = 16 << 10;

/// Splits the input lines into parts of limited size. Each part begins with the index of its first member.
fn split_inputs(lines: &str) -> Vec<(u32, String)> {
    let mut parts: Vec<(u32, String)> = Vec::new();
    for (index, line) in (0u32..).zip(lines.lines()) {
        match parts.last_mut().filter(|(_, part)| part.len() + line.len() < INPUT_BYTES_PER_ROW) {
            Some((_, part)) => {
                part.push('\n');
                part.push_str(line);
            }
            None => parts.push((index, line.to_owned())),
        }
    }
    parts
}

impl Ledger {
    pub(in crate::ledger) fn submit_group(&mut self, position: JobPosition, mut submit: GroupSubmit) -> Outcome {
        let id = submit.id;
        if let Some(known) = self.groups.find_submitted(id.as_job()) {
            return known;
        }
        if let Some(known) = self.find_by_idempotency_key(&submit.spec, submit.body_hash) {
            return known;
        }
        if let Some(refusal) = self.unknown_parent(&submit.spec.options().depends_on) {
            return Outcome::Refused(refusal);
        }
        if self.lacks_file(&submit.spec) {
            return Outcome::Refused(Refusal::FileMissing);
        }
        if !self.jobs_between(id.as_job(), id.last(), 1).is_empty() {
            return Outcome::Refused(Refusal::GroupIdTaken);
        }
        let nodes = match &submit.size {
            GroupSize::EveryNode => self.choose_member_nodes(&mut submit.spec),
            _ => Vec::new(),
        };
        let count = match &submit.size {
            GroupSize::Count(count) => *count,
            GroupSize::Inputs(lines) => lines.lines().count() as u32,
            GroupSize::EveryNode => nodes.len() as u32,
        };
        let count = count.min(MEMBERS_MAX);
        if count == 0 {
            return Outcome::Refused(Refusal::NoNodeMatches);
        }
        self.store_idempotency_key(&submit.spec, id.as_job(), submit.body_hash);
        self.set_late_at(&mut submit.spec);
        let row = self.new_row(position, &submit, count);
        self.store_member_specs(submit, nodes);
        self.groups.insert(Entry::new(row));
        self.group_state_changed(id);
        Outcome::Grouped { id, count, deduplicated: false }
    }

    fn new_row(&self, position: JobPosition, submit: &GroupSubmit, count: u32) -> GroupRow {
        GroupRow {
            id: submit.id,
            count,
            made: 0,
            place: position,
            created_at: self.now(),
            body_hash: submit.body_hash,
            keyed: submit.spec.options().idempotency_key.is_some(),
            max_failures: submit.max_failures,
            window: submit.window.clamp(1, WINDOW_MAX),
            halt: None,
            swept: submit.id.as_job(),
            ended: None,
            completed: false,
            healing: false,
            submit_stamp: self.stamp(),
            changed: self.stamp(),
        }
    }

    /// Stores the template and the inputs of the members.
    fn store_member_specs(&mut self, submit: GroupSubmit, nodes: Vec<NodeId>) {
        let GroupSubmit { id, spec, size, first, submitted_by, .. } = submit;
        let submit_stamp = self.stamp();
        self.store_group_spec(&GroupSpec { id, spec, first, submitted_by, nodes, submit_stamp });
        if let GroupSize::Inputs(lines) = size {
            for (first, lines) in split_inputs(&lines) {
                self.store_group_inputs(&GroupInputs { id, first, lines, submit_stamp });
            }
        }
    }

    pub(in crate::ledger) fn store_group_spec(&mut self, row: &GroupSpec) {
        if row.spec.needs_files() {
            let before = self.group_spec(row.id);
            self.use_files(&row.spec);
            before.iter().for_each(|before| self.release_files(&before.spec));
        }
        self.overlay.write(spec_key(row.id), Some(codec::encode(codec::FORMAT, row)));
    }

    pub(in crate::ledger) fn store_group_inputs(&mut self, row: &GroupInputs) {
        self.overlay.write(inputs_key(row.id, row.first), Some(codec::encode(codec::FORMAT, row)));
    }

    /// Returns the inputs of up to `count` members, beginning with the member `from`.
    pub(super) fn inputs(&self, group: GroupId, from: u32, count: u32) -> Vec<String> {
        let mut inputs = Vec::new();
        let (low, high) = (inputs_key(group, 0), inputs_key(group, from.saturating_add(count)));
        let mut first_row = None;
        self.overlay.scan(&low, &inputs_key(group, from.saturating_add(1)), true, |key, _| {
            first_row = Some(key.to_vec());
            false
        });
        let Some(first_row) = first_row else { return inputs };
        self.overlay.scan(&first_row, &high, false, |key, row| {
            let Ok(row) = tables::decode_row::<GroupInputs>(key, row) else { return false };
            let skipped = from.saturating_sub(row.first) as usize;
            let left = count as usize - inputs.len();
            inputs.extend(row.lines.lines().skip(skipped).take(left).map(str::to_owned));
            inputs.len() < count as usize
        });
        inputs
    }

    /// Returns the refusal for a job that has no row. It may be a member that is not created yet.
    pub(in crate::ledger) fn missing_job(&self, id: JobId) -> Outcome {
        let uncreated = self.future_member(id).map(|_| GroupId::of(id));
        Outcome::Refused(uncreated.map_or(Refusal::NoSuchJob, Refusal::MemberNotCreated))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_cut_into_rows_in_order() {
        let lines: Vec<String> = (0..5_000).map(|n| format!("\"input {n}\"")).collect();
        let cut = split_inputs(&lines.join("\n"));
        assert!(cut.len() > 3 && cut.iter().all(|(_, part)| part.len() <= INPUT_BYTES_PER_ROW));
        let again: Vec<&str> = cut.iter().flat_map(|(_, part)| part.lines()).collect();
        assert_eq!(again, lines);
        let firsts = cut.iter().scan(0u32, |next, (first, part)| {
            let is_right = *first == *next;
            *next += part.lines().count() as u32;
            Some(is_right)
        });
        assert!(firsts.collect::<Vec<_>>().into_iter().all(|is_right| is_right));
    }
}
