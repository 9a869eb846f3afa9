//! Exports and merges schedules after a split.

use super::Entry;
use super::renames::add_former_names;
use crate::ledger::merge::join::{join_logs, join_schedules};
use crate::ledger::merge::{ChunkBuilder, Split};
use crate::ledger::{Event, Ledger};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MergeRow, Merged};
use relais_protocol::fields::field;
use relais_protocol::reason::why;
use relais_protocol::schedules::schedule::{FiringLog, ScheduleRow};

impl Ledger {
    pub(in crate::ledger) fn merge_schedule(
        &mut self,
        row: ScheduleRow,
        log: FiringLog,
        split: Split,
        merged: &mut Merged,
    ) {
        let since = split.since;
        if self.tombstones.has_schedule(&row.schedule.name, row.defined) {
            return;
        }
        let (row, log) = self.align_names(row, log);
        let name = row.schedule.name.clone();
        let stamp = self.stamp();
        let joined = match self.schedules.entries.get(&name) {
            None => Entry { row, log },
            Some(own) => {
                let both_changed = own.row.defined > since && row.defined > since && own.row.defined != row.defined;
                let mut joined =
                    Entry { row: join_schedules(&own.row, &row, split.order), log: join_logs(&own.log, &log) };
                joined.row.fields.remove::<field::FormerNames>();
                let former_names = own.row.former_names().iter().chain(row.former_names());
                add_former_names(&mut joined.row, former_names.map(String::as_str));
                (joined.row.changed, joined.log.changed) = (own.row.changed, own.log.changed);
                let is_news = joined.row != own.row || joined.log != own.log;
                if both_changed {
                    self.note_conflict(format_args!("schedule `{name}`"), &joined.row.fields, merged);
                }
                if !is_news {
                    return;
                }
                joined
            }
        };
        let Entry { row, log } = joined;
        let row = ScheduleRow { changed: stamp, ..row };
        self.store_schedule(Entry { row, log: FiringLog { changed: stamp, ..log } });
    }

    /// Lets the runs go on that wait for one which has ended on the other side of a split.
    pub(in crate::ledger) fn give_turns(&mut self) {
        let with_line = self.schedules.all().filter(|(_, log)| !log.waiting().is_empty());
        for name in with_line.map(|(_, log)| log.name.clone()).collect::<Vec<_>>() {
            self.give_turn(&name);
        }
    }

    /// Removes a schedule that the other side of a split removed, unless it was changed here later.
    pub(in crate::ledger) fn merge_schedule_removal(&mut self, number: u128, up_to: Stamp) {
        let removed = |entry: &&Entry| entry.row.schedule.name.number() == number && entry.row.defined <= up_to;
        let name = self.schedules.entries.values().find(removed).map(|entry| entry.row.schedule.name.clone());
        if let Some(removed) = name.and_then(|name| self.schedules.remove(&name)) {
            removed.row.jobs_with_files().iter().for_each(|job| self.release_files(job));
            self.release_runs_of(&removed.row.schedule, &removed.log);
            self.close_alerts_of(&Self::subject_of_definition(&removed.row.schedule), &why::deleted());
            self.follow_renames();
            self.events.push(Event::Schedule(removed.row.schedule.name));
        }
    }

    pub(in crate::ledger) fn export_schedules(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let rest = self.schedules.all().filter(|(row, _)| Some(row.schedule.name.as_str().as_bytes()) > after);
        let mut rows = rest.filter(|(row, log)| row.changed > since || log.changed > since);
        rows.all(|(row, log)| {
            let key = row.schedule.name.as_str().as_bytes().to_vec();
            chunk.push(key, MergeRow::Schedule(Box::new(row.clone()), Box::new(log.clone())))
        })
    }
}
