//! Read access to groups, and their consistency check.

use super::{Entry, Groups, spec_key};
use crate::ledger::Ledger;
use crate::rows::tables;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupRow, GroupSpec};
use relais_protocol::jobs::job::{Job, JobPosition};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::StateName;

/// A group with its statistics.
#[derive(Clone, Debug)]
pub struct GroupView {
    /// The row of the group.
    pub row: GroupRow,
    /// The template of its members.
    pub spec: GroupSpec,
    /// The number of members by state, in the order of [`StateName::ALL`]. Members that are not created yet are
    /// included: in their expected state, or as cancelled if the group was stopped.
    pub counts: [u64; StateName::ALL.len()],
    /// The number of members that were deleted, by request or by retention.
    pub forgotten: u64,
    /// `queued` until the first member starts, then `running`, then the final state.
    pub state: StateName,
}

impl GroupView {
    /// Returns the number of members that have ended.
    #[must_use]
    pub fn ended(&self) -> u64 {
        let ended = StateName::ALL.iter().zip(self.counts).filter(|(state, _)| state.is_terminal());
        ended.map(|(_, count)| count).sum::<u64>() + self.forgotten
    }
}

impl Ledger {
    /// Returns a group.
    #[must_use]
    pub fn group(&self, id: GroupId) -> Option<GroupView> {
        let entry = self.groups.entries.get(&id)?;
        let spec = self.group_spec(id)?;
        let row = entry.row.clone();
        let mut counts = entry.counts;
        let uncreated = u64::from(row.count - row.made);
        if uncreated > 0 {
            let next = self.future_member(id.member(row.made)).map_or(StateName::Queued, |job| job.state.name());
            counts[next as usize] += uncreated;
        }
        let forgotten = u64::from(row.made).saturating_sub(entry.existing());
        let has_begun =
            entry.in_states(&[StateName::Blocked, StateName::Scheduled, StateName::Queued]) < entry.existing();
        let state = match row.ended {
            Some((_, state)) => state,
            None if has_begun => StateName::Running,
            None => StateName::Queued,
        };
        Some(GroupView { row, spec, counts, forgotten, state })
    }

    /// Returns the group that has this id, if there is one.
    #[must_use]
    pub fn group_with_id(&self, id: JobId) -> Option<GroupId> {
        self.groups.state(id).map(|_| GroupId::of(id))
    }

    /// Returns where a group stands among all submits.
    #[must_use]
    pub fn group_position(&self, id: GroupId) -> Option<(Stamp, JobPosition)> {
        self.groups.row(id).map(|row| (row.submit_stamp, row.place))
    }

    /// Returns the ids of all groups, in order.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.groups.rows().map(|row| row.id)
    }

    /// Returns the template of a group's members.
    #[must_use]
    pub fn group_spec(&self, id: GroupId) -> Option<GroupSpec> {
        let key = spec_key(id);
        tables::decode_row(&key, &self.overlay.read(&key)?).ok()
    }

    /// Checks the index against the rows. Returns a description of the violation.
    pub(in crate::ledger) fn check_groups(&self, jobs: &[Job]) -> Option<String> {
        let mut expected = Groups {
            entries: self.groups.rows().map(|row| (row.id, Entry::new(row.clone()))).collect(),
            ..Groups::default()
        };
        jobs.iter().for_each(|job| expected.add_member(job.id, job.state.name()));
        expected.find_due();
        if expected.due != self.groups.due {
            return Some(format!(
                "groups {:?} have pending tasks, but the index has {:?}",
                expected.due, self.groups.due
            ));
        }
        self.groups.entries.values().find_map(|entry| {
            let (row, right) = (&entry.row, expected.entries.get(&entry.row.id)?);
            let is_equal = right.counts == entry.counts && right.unfinished == entry.unfinished;
            if !is_equal {
                return Some(format!(
                    "group {} has {:?} members by state, but the index has {:?}",
                    row.id, right.counts, entry.counts
                ));
            }
            let is_ended = row.healing || row.ended.is_none() || entry.has_ended();
            let made = row.made <= row.count && entry.existing() <= u64::from(row.count);
            (!(is_ended && made))
                .then(|| format!("the row {row:?} contradicts the members by state: {:?}", entry.counts))
        })
    }

    /// Visits what the members of each group are made from.
    pub(in crate::ledger) fn each_group_spec(&self, mut visit: impl FnMut(&JobSpec)) {
        self.overlay.scan(&[tables::GROUP_SPEC], &[tables::GROUP_SPEC + 1], false, |key, row| {
            tables::decode_row::<GroupSpec>(key, row).iter().for_each(|row| visit(&row.spec));
            true
        });
    }
}
