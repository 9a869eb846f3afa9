//! Renames workflows and schedules.
//!
//! Any number of jobs can mention a name, and so can other teams' workflows, so none of them is rewritten. Instead, a former name
//! keeps referring to its definition until that is deleted. Keys that are derived from a name use the definition's first one.

use super::{Entry, Schedules};
use crate::ledger::{Event, Ledger};
use relais_protocol::fields::field;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::schedules::schedule::{FiringLog, ScheduleName, ScheduleRow};

/// A scan, or a webhook's sender, may use a former name. Its runs are recognised by a starter like `files/NAME`.
pub(super) fn starter_after_rename(by: String, given: &ScheduleName, current: &ScheduleName) -> String {
    match by.strip_suffix(given.as_str()) {
        Some(kind @ ("files/" | "hook/")) => format!("{kind}{current}"),
        _ => by,
    }
}

pub(super) fn add_former_names<'a>(row: &mut ScheduleRow, names: impl IntoIterator<Item = &'a str>) {
    let mut all = row.former_names().to_vec();
    for name in names {
        if !all.iter().any(|known| known == name) {
            all.push(name.to_owned());
        }
    }
    row.fields.extend((!all.is_empty()).then_some(field::FormerNames(all)));
}

impl Entry {
    fn rename(&mut self, to: &ScheduleName) {
        let former = std::mem::replace(&mut self.row.schedule.name, to.clone());
        add_former_names(&mut self.row, [former.as_str()]);
        self.log.name = to.clone();
    }
}

impl Schedules {
    pub(super) fn index_renames(&mut self) {
        let of_entries = self.entries.iter().flat_map(|(name, entry)| entry.row.names().map(move |any| (any, name)));
        // After a split, another definition may have a former name as its own.
        let is_free = |name: &str| ScheduleName::parse(name).is_ok_and(|name| !self.entries.contains_key(&name));
        let former = of_entries.filter(|(any, current)| *any != current.as_str() && is_free(any));
        self.renames = former.map(|(any, current)| (any.to_owned(), current.clone())).collect();
    }

    pub(super) fn resolve<'a>(&'a self, name: &'a ScheduleName) -> &'a ScheduleName {
        self.renames.get(name.as_str()).unwrap_or(name)
    }
}

impl Ledger {
    /// Returns the name that a definition has now. Any name that isn't a former one stays as it is.
    #[must_use]
    pub fn current_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.schedules.renames.get(name).map_or(name, ScheduleName::as_str)
    }

    /// Returns the name under which a definition was created.
    #[must_use]
    pub fn first_name<'a>(&'a self, name: &'a str) -> &'a str {
        let stored = ScheduleName::parse(name).ok().and_then(|name| self.schedule(&name));
        stored.map_or(name, |(row, _)| row.first_name())
    }

    /// Returns whether two names refer to the same definition.
    #[must_use]
    pub fn is_same_name(&self, one: &str, other: &str) -> bool {
        self.current_name(one) == self.current_name(other)
    }

    /// Returns each former name with the current one.
    pub fn renames(&self) -> impl Iterator<Item = (&str, &str)> {
        self.schedules.renames.iter().map(|(former, current)| (former.as_str(), current.as_str()))
    }

    /// Must be called whenever a definition was stored or removed.
    pub(in crate::ledger) fn follow_renames(&mut self) {
        self.workflows.set_renames(&self.schedules.renames);
    }

    pub(in crate::ledger) fn rename_schedule(&mut self, from: &ScheduleName, to: &ScheduleName) -> Outcome {
        let Some((row, _)) = self.schedules.find(from) else { return Outcome::Refused(Refusal::NoSuchSchedule) };
        if row.schedule.name == *to {
            return Outcome::Done;
        }
        let is_taken = self.schedules.find(to).is_some_and(|(other, _)| other.schedule.name != *from);
        if is_taken || row.schedule.name != *from || !row.schedule.definition().has_runs() {
            return Outcome::Refused(Refusal::PremiseChanged);
        }

        self.move_schedule(from, to);
        if let Some((row, _)) = self.schedules.find(to) {
            self.redefine_schedule(row.clone());
        }
        Outcome::Done
    }

    fn move_schedule(&mut self, from: &ScheduleName, to: &ScheduleName) {
        let Some(mut entry) = self.schedules.remove(from) else { return };
        let before = Self::subject_of_definition(&entry.row.schedule);
        entry.rename(to);
        let after = Self::subject_of_definition(&entry.row.schedule);
        (entry.row.changed, entry.log.changed) = (self.stamp(), self.stamp());

        self.schedules.insert(entry);
        self.follow_renames();
        self.move_alerts(&before, &after);
        self.events.extend([from, to].map(|name| Event::Schedule(name.clone())));
    }

    /// Gives both versions of a definition one name, if a side of a split has renamed it. Returns the other side's version.
    pub(super) fn align_names(&mut self, row: ScheduleRow, log: FiringLog) -> (ScheduleRow, FiringLog) {
        let mut other = Entry { row, log };
        let known = other.row.names().find_map(|name| self.schedules.find(&ScheduleName::parse(name).ok()?));
        if let Some((own, _)) = known.filter(|(own, _)| own.schedule.name != other.row.schedule.name) {
            let own_name = own.schedule.name.clone();
            let has_given_up = |row: &ScheduleRow| row.former_names().iter().any(|name| name == own_name.as_str());
            if has_given_up(&other.row) && !has_given_up(own) {
                self.move_schedule(&own_name, &other.row.schedule.name);
            } else {
                other.rename(&own_name);
            }
        }
        (other.row, other.log)
    }
}
