//! Asks a block what it has for a filter.

use super::block::{Block, Counts, QueuePart, Term, add_counts};
use crate::ledger::jobs::filter::{CountBy, JobFilter};
use relais_protocol::jobs::state::StateName;
use relais_protocol::queues::queue::selects;

/// A filter in the terms of the index.
pub(in crate::ledger::jobs) struct Lookup<'a> {
    filter: &'a JobFilter,
    states: Vec<StateName>,
    terms: Vec<Term>,
    /// Whether it has a condition of which the index knows nothing.
    needs_rows: bool,
}

impl<'a> Lookup<'a> {
    pub(in crate::ledger::jobs) fn of(filter: &'a JobFilter) -> Self {
        // All fields are named, so that a new one can't make the counts wrong.
        let JobFilter {
            states,
            queue: _,
            queues: _,
            labels,
            name: _,
            name_is,
            submitted_by,
            node,
            since: _,
            until: _,
            group: _,
            schedule_names: _,
            task,
            namespace,
            ids,
            search,
        } = filter;

        let mut terms: Vec<Term> = labels.iter().map(|(key, value)| Term::label(key, value)).collect();
        terms.extend(name_is.as_deref().map(Term::name));
        terms.extend(task.as_deref().map(Term::task));

        Self {
            filter,
            states: StateName::ALL.into_iter().filter(|state| states.is_empty() || states.contains(state)).collect(),
            terms,
            needs_rows: submitted_by.is_some()
                || node.is_some()
                || search.is_some()
                || namespace.is_some()
                || ids.is_some(),
        }
    }

    fn selects(&self, queue: &QueuePart) -> bool {
        let name = queue.name.as_str();
        self.filter.queue.as_ref().is_none_or(|wanted| wanted == name) && selects(&self.filter.queues, name)
    }

    /// Returns how many jobs meet each condition, other than those on the state, the queue and the time.
    fn conditions(&self, block: &Block) -> impl Iterator<Item = Counts> {
        let of_terms = self.terms.iter().map(|term| block.counts_of(*term));
        let names = &self.filter.schedule_names;
        let of_schedule = (!names.is_empty()).then(|| of_schedules(block, names));
        of_terms.chain(of_schedule).chain(self.filter.name.iter().map(|part| with_part_of_name(block, part)))
    }

    /// Returns `false` if no job of the block matches.
    pub(in crate::ledger::jobs) fn may_match(&self, block: &Block) -> bool {
        let has_any = |counts: &Counts| {
            *counts != Counts::default() && self.states.iter().any(|state| counts[*state as usize] > 0)
        };
        has_any(&block.counts)
            && self.filter.since.is_none_or(|since| block.last_created >= since)
            && self.filter.until.is_none_or(|until| block.first_created < until)
            && self.conditions(block).all(|counts| has_any(&counts))
            && block.queues.iter().any(|queue| self.selects(queue) && has_any(&queue.counts))
    }

    /// Returns the numbers of matching jobs under the names of their groups, or `None` if only the rows can tell. A name can
    /// come several times.
    pub(in crate::ledger::jobs) fn count<'b>(&self, block: &'b Block, by: CountBy) -> Option<Vec<(&'b str, u16)>> {
        let is_in_time = self.filter.since.is_none_or(|since| block.first_created >= since)
            && self.filter.until.is_none_or(|until| block.last_created < until);
        // A limited token sees a run only if it also has the queues of the steps.
        let may_hide_runs = !self.filter.queues.is_empty() && block.counts_of(Term::RUN) != Counts::default();
        if self.needs_rows || !is_in_time || may_hide_runs {
            return None;
        }

        let conditions: Vec<Counts> = self.conditions(block).collect();
        let mut groups = Vec::new();
        for state in &self.states {
            let at = *state as usize;
            let name = |queue: &'b QueuePart| match by {
                CountBy::State => state.as_str(),
                CountBy::Queue => queue.name.as_str(),
            };

            let selected: Vec<&QueuePart> =
                block.queues.iter().filter(|queue| queue.counts[at] > 0 && self.selects(queue)).collect();
            let met_by_some: Vec<u16> =
                conditions.iter().map(|counts| counts[at]).filter(|jobs| *jobs < block.counts[at]).collect();
            if selected.is_empty() || met_by_some.contains(&0) {
                continue;
            }

            // The block does not know how two conditions overlap that only some jobs meet.
            let are_all_selected = selected.iter().map(|queue| queue.counts[at]).sum::<u16>() == block.counts[at];
            let is_one_group = by == CountBy::State || selected.len() == 1;
            match met_by_some[..] {
                [] => groups.extend(selected.into_iter().map(|queue| (name(queue), queue.counts[at]))),
                [jobs] if are_all_selected && is_one_group => groups.push((name(selected[0]), jobs)),
                _ => return None,
            }
        }
        Some(groups)
    }
}

fn with_part_of_name(block: &Block, part: &str) -> Counts {
    let mut sum = Counts::default();
    if block.names.text.contains(part) {
        for name in block.names.iter().filter(|name| name.contains(part)) {
            add_counts(&mut sum, &block.counts_of(Term::name(name)));
        }
    }
    sum
}

fn of_schedules(block: &Block, names: &[String]) -> Counts {
    let mut sum = Counts::default();
    names.iter().for_each(|name| add_counts(&mut sum, &block.counts_of(Term::schedule(name))));
    sum
}
