//! Group commit: records collect while a batch is in flight, and are proposed together in the next one.
//!
//! If many records are waiting, the next batch does not wait: it is written to disk while the last one is applied. A
//! few records wait, because an entry costs more than its records.
//!
//! Callers that a batch has answered often propose again at once. So after a batch with several of them, the next one
//! gathers records until it is as large, or until the next tick.
//!
//! If the voters are far apart, waiting costs more than an entry. Then small batches overlap, too, at a [steady pace](super::pacing).

use super::{DispatcherCore, Effect, Now, Rejection, Space, Ticket};
use crate::ledger::Ledger;
use relais_protocol::codec;
use relais_protocol::feature::RULES;
use relais_protocol::record::{
    BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Batch, Committed, Outcome, Outcomes, RECORD_BYTES_MAX, Record, Refusal,
};
use relais_protocol::time::UnixMs;
use std::collections::VecDeque;

/// The most batches in flight.
const FLIGHTS_MAX: usize = 3;
/// The same for far voters, as long as all together are smaller than one full batch.
const FAR_FLIGHTS_MAX: usize = 48;
/// The longest time for which a batch gathers records, in ms.
pub(super) const GATHER_MS: u64 = 1;
/// After a batch with at least this many proposals, the next one gathers records. A few callers never wait for that.
const GATHER_FROM: usize = 4;
/// The most records that [`Batches::next_few`] returns.
const FEW_RECORDS: usize = 64;

/// Counts records without their guards, whose number depends on how the nodes have bundled their requests.
fn count_changes(records: &[Record]) -> usize {
    records.iter().filter(|record| !record.is_guard()).count()
}

struct Proposal {
    /// `None` for the dispatcher's own records.
    ticket: Option<Ticket>,
    records: Vec<Record>,
    /// The encoded size of the records.
    bytes: usize,
    /// Whether all nodes are known to be able to read them.
    is_checked: bool,
}

/// A batch in flight.
#[derive(Default)]
struct Flight {
    /// Its tickets, and the number of records of each.
    tickets: Vec<(Option<Ticket>, usize)>,
    /// The number of its records, without guards.
    changes: usize,
    /// The encoded size of its records.
    bytes: usize,
}

/// When a batch is sent although others are in flight.
#[derive(Clone, Copy)]
pub(super) enum Overlap {
    /// If at least this many records are waiting.
    From(usize),
    /// However small it is.
    Always,
}

/// The waiting proposals and the batches in flight.
#[derive(Default)]
pub(super) struct Batches {
    waiting: VecDeque<Proposal>,
    /// The total number of records in `waiting`, without guards.
    waiting_records: usize,
    promote: Option<Vec<Record>>,
    /// A `Promote` record that waits until an empty entry is committed.
    deferred_promote: Option<Record>,
    /// Oldest first. They end in this order.
    flights: VecDeque<Flight>,
    promoting: bool,
    /// No batch can follow the last one in flight until it ends: it merges rows, which can raise the epoch, or it sets
    /// the time back.
    blocks_next: bool,
    /// Records wait because there is no valid time for them yet.
    awaits_clock: bool,
    held: bool,
    drained_reported: bool,
    space: Space,
    /// The next batch waits for this many records, or for the next tick.
    awaited_records: usize,
}

impl Batches {
    /// Adds records that must be committed in one entry. Returns `false`, and does nothing, if they don't fit into one.
    pub(super) fn add(&mut self, ticket: Ticket, records: Vec<Record>) -> bool {
        self.wait(Some(ticket), records)
    }

    /// Adds records at the front of the next batch.
    pub(super) fn add_first(&mut self, records: Vec<Record>) {
        self.add_own(records);
        self.waiting.rotate_right(1);
    }

    pub(super) fn add_own(&mut self, records: Vec<Record>) {
        if !self.wait(None, records) {
            tracing::error!("dispatcher records were dropped because they don't fit into one journal entry");
        }
    }

    fn wait(&mut self, ticket: Option<Ticket>, records: Vec<Record>) -> bool {
        let bytes = records.iter().map(codec::encoded_len).sum();
        let fits = bytes <= RECORD_BYTES_MAX;
        if fits {
            self.waiting_records += count_changes(&records);
            self.waiting.push_back(Proposal { ticket, records, bytes, is_checked: false });
        }
        fits
    }

    /// Makes these records the next batch, alone.
    pub(super) fn promote(&mut self, records: Vec<Record>) {
        (self.promote, self.deferred_promote) = (Some(records), None);
    }

    /// Makes an empty entry the next batch, alone, and keeps `promote` until that is committed.
    pub(super) fn promote_after_empty_entry(&mut self, promote: Record) {
        (self.promote, self.deferred_promote) = (Some(Vec::new()), Some(promote));
    }

    /// Returns the `Promote` record that waits for the oldest batch in flight.
    pub(super) fn take_deferred_promote(&mut self) -> Option<Record> {
        self.deferred_promote.take_if(|_| self.promote.is_none())
    }

    pub(super) fn in_flight(&self) -> bool {
        !self.flights.is_empty()
    }

    /// Returns whether a merge or a correction of the time is in flight.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocks_next
    }

    /// Returns whether nothing is waiting or in flight.
    pub(super) fn is_idle(&self) -> bool {
        !self.in_flight() && self.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the records of the next batch if it is about to be sent and is short. Otherwise it returns none.
    pub(super) fn next_few(&self) -> impl Iterator<Item = &Record> {
        let is_next = !self.in_flight() && self.waiting_records <= FEW_RECORDS;
        let records = self.waiting.iter().take_while(move |_| is_next).flat_map(|proposal| &proposal.records);
        records.filter(|record| !record.is_guard())
    }

    pub(super) fn hold(&mut self, hold: bool) {
        self.held = hold;
        self.drained_reported = false;
    }

    /// Rejects waiting proposals for which there is not enough disk space. The dispatcher's own records stay until
    /// there is space again.
    pub(super) fn limit(&mut self, space: Space, effects: &mut Vec<Effect>) {
        self.space = space;
        self.waiting.retain(|proposal| {
            let refused = proposal.ticket.filter(|_| !space.takes(&proposal.records));
            effects.extend(refused.map(|ticket| Effect::Reply(ticket, Err(Rejection::Full))));
            refused.is_none()
        });
        self.waiting_records = self.waiting.iter().map(|proposal| count_changes(&proposal.records)).sum();
    }

    /// Rejects the waiting proposals with a record that `is_allowed` does not accept.
    fn reject_too_new(&mut self, is_allowed: impl Fn(&Record) -> bool, effects: &mut Vec<Effect>) {
        self.waiting.retain_mut(|proposal| {
            if std::mem::replace(&mut proposal.is_checked, true) {
                return true;
            }
            if proposal.records.iter().all(&is_allowed) {
                return true;
            }
            match proposal.ticket {
                Some(ticket) => effects.push(Effect::Reply(ticket, Err(Rejection::TooNew))),
                None => tracing::error!("dispatcher records were dropped because some nodes can't read them"),
            }
            self.waiting_records -= count_changes(&proposal.records);
            false
        });
    }

    /// Starts or stops holding back records because there is no valid time for them. The start of a new term is not
    /// held back.
    pub(super) fn set_awaits_clock(&mut self, awaits: bool) {
        self.awaits_clock = awaits;
    }

    /// Returns whether a record that is added now will be in the next batch.
    pub(super) fn is_open(&self) -> bool {
        !self.held && !self.is_stopped()
    }

    pub(super) fn space(&self) -> Space {
        self.space
    }

    /// Returns whether nothing is proposed because there is no disk space.
    pub(super) fn is_stopped(&self) -> bool {
        self.space == Space::Out
    }

    /// Returns whether proposals are held back and none is in flight. It returns `true` only once for each hold.
    pub(super) fn newly_drained(&mut self) -> bool {
        let drained = self.held && !self.in_flight() && !self.drained_reported;
        self.drained_reported |= drained;
        drained
    }

    pub(super) fn stop_gathering(&mut self) {
        self.awaited_records = 0;
    }

    pub(super) fn is_gathering(&self) -> bool {
        self.awaited_records > 0 && !self.in_flight()
    }

    /// Returns whether a batch is due: none is in flight and no more records are awaited, or `overlap` allows it.
    pub(super) fn may_send(&self, overlap: Overlap) -> bool {
        // A `Promote` needs a batch of its own and nothing else in flight: other records would still belong to the old
        // term. Records after a merge would be rejected if the merge raises the epoch. Records after a time correction
        // would have the wrong time.
        if self.in_flight() && (self.promoting || self.blocks_next || self.promote.is_some()) {
            return false;
        }
        let flights = self.flights.len();
        let has_room = match overlap {
            Overlap::From(records) if flights == 0 => self.waiting_records >= self.awaited_records.min(records),
            Overlap::From(records) => flights < FLIGHTS_MAX && self.waiting_records >= records,
            Overlap::Always => {
                let bytes: usize = self.flights.iter().map(|flight| flight.bytes).sum();
                flights < FLIGHTS_MAX || flights < FAR_FLIGHTS_MAX && bytes < BATCH_BYTES_MAX
            }
        };
        self.promote.is_some() || self.is_open() && !self.awaits_clock && !self.waiting.is_empty() && has_room
    }

    /// Returns the records of the next batch, if one is due.
    pub(super) fn next(&mut self, overlap: Overlap) -> Option<Vec<Record>> {
        if !self.may_send(overlap) {
            return None;
        }
        self.stop_gathering();
        if let Some(records) = self.promote.take() {
            self.promoting = true;
            self.flights.push_back(Flight { tickets: vec![(None, records.len())], ..Flight::default() });
            return Some(records);
        }
        let mut records = Vec::new();
        let mut flight = Flight::default();
        while let Some(first) = self.waiting.front() {
            let more = first.bytes;
            let full = records.len() + first.records.len() > BATCH_RECORDS_MAX || flight.bytes + more > BATCH_BYTES_MAX;
            if full && !records.is_empty() {
                break;
            }
            let Some(proposal) = self.waiting.pop_front() else { break };
            flight.bytes += more;
            flight.tickets.push((proposal.ticket, proposal.records.len()));
            records.extend(proposal.records);
        }
        flight.changes = count_changes(&records);
        self.waiting_records -= flight.changes;
        let is_last = |record: &Record| matches!(record, Record::Merge(_) | Record::CorrectClock { .. });
        self.blocks_next = records.iter().any(is_last);
        self.flights.push_back(flight);
        Some(records)
    }

    /// Removes the oldest batch in flight, which has ended.
    fn end_flight(&mut self) -> Flight {
        let flight = self.flights.pop_front().unwrap_or_default();
        self.blocks_next &= self.in_flight();
        flight
    }

    /// Ends the oldest batch in flight as committed. Returns the outcomes for each ticket.
    pub(super) fn commit(&mut self, committed: &Committed) -> Vec<(Ticket, Committed)> {
        self.promoting = false;
        let shared = self.flights.front().filter(|flight| flight.tickets.len() >= GATHER_FROM);
        self.awaited_records = shared.map_or(0, |flight| flight.changes);
        let mut rest = committed.outcomes.each.as_slice();
        let mut replies = Vec::new();
        for (ticket, count) in self.end_flight().tickets {
            let (own, after) = rest.split_at(count.min(rest.len()));
            rest = after;
            if let Some(ticket) = ticket {
                let outcomes = Outcomes { each: own.to_vec(), epoch: committed.outcomes.epoch };
                replies.push((ticket, Committed { index: committed.index, outcomes }));
            }
        }
        replies
    }

    /// Ends the oldest batch in flight as failed.
    pub(super) fn fail(&mut self, rejection: Rejection, effects: &mut Vec<Effect>) {
        if std::mem::take(&mut self.promoting) {
            self.take_deferred_promote();
            effects.push(Effect::PromoteFailed);
        }
        for (ticket, _) in self.end_flight().tickets {
            effects.extend(ticket.map(|ticket| Effect::Reply(ticket, Err(rejection))));
        }
        self.reject_waiting(effects);
    }

    /// Forgets a ticket that nobody waits for any more. Its records stay in flight.
    pub(super) fn forget(&mut self, ticket: Ticket) {
        for (waiting, _) in self.flights.iter_mut().flat_map(|flight| &mut flight.tickets) {
            *waiting = waiting.filter(|waiting| *waiting != ticket);
        }
    }

    /// Rejects all proposals that are still waiting.
    pub(super) fn reject_waiting(&mut self, effects: &mut Vec<Effect>) {
        self.waiting_records = 0;
        for proposal in self.waiting.drain(..) {
            effects.extend(proposal.ticket.map(|ticket| Effect::Reply(ticket, Err(Rejection::NotDispatcher))));
        }
    }
}

/// Returns whether the records were rejected because their dispatcher term had ended. Then none of them was applied.
pub(super) fn is_stale(outcomes: &Outcomes) -> bool {
    outcomes.each.contains(&Outcome::Refused(Refusal::StaleTerm))
}

impl DispatcherCore {
    /// Continues at once if more jobs are due than one entry can move. Reports are handled between two such entries.
    pub(super) fn continue_due_jobs(&mut self, ledger: &Ledger) {
        if self.dispatcher_term.is_some() && self.batches.is_idle() && ledger.is_behind() {
            self.batches.add_own(vec![Record::Tick]);
        }
    }

    fn overlap(&self, now: Now) -> Overlap {
        let round_trip = self.config.round_trip;
        if round_trip.is_far() && self.pacing.wait_ms(now.mono, round_trip) == 0 {
            Overlap::Always
        } else {
            Overlap::From(self.config.overlap_records)
        }
    }

    pub(super) fn send_batch(&mut self, now: Now, ledger: &Ledger, effects: &mut Vec<Effect>) {
        self.batches.set_awaits_clock(self.awaits_clock(now, ledger));
        if !self.batches.may_send(self.overlap(now)) {
            return;
        }
        let rules = ledger.rules();
        if rules < RULES {
            self.batches.reject_too_new(|record| Ledger::allows(rules, record), effects);
        }
        while let Some(records) = self.batches.next(self.overlap(now)) {
            self.proof.batch_proposed(now.mono);
            self.pacing.sent(now.mono, self.config.round_trip);
            self.counts.batches += 1;
            self.counts.records += records.len() as u64;
            // The empty entry before a `Promote` must not make jobs due.
            let stamp = if self.batches.deferred_promote.is_some() { UnixMs(0) } else { self.stamp(now, ledger) };
            let dispatcher_term = ledger.dispatcher_term();
            let begun = records.iter().find_map(|record| match record {
                Record::Takeover(takeover) => Some(takeover.generation),
                _ => None,
            });
            effects.push(Effect::Propose(Batch {
                rules,
                generation: begun.unwrap_or(dispatcher_term.generation),
                epoch: dispatcher_term.epoch,
                stamp,
                records,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::cluster::merge::Merge;
    use relais_protocol::ids::{Incarnation, NodeId};

    const OVERLAP: usize = 8;

    fn add(batches: &mut Batches, ticket: u64, records: usize) {
        batches.add(Ticket(ticket), vec![Record::Tick; records]);
    }

    fn sent(batches: &mut Batches) -> Option<usize> {
        batches.next(Overlap::From(OVERLAP)).map(|records| records.len())
    }

    fn replies(batches: &mut Batches, outcomes: usize) -> Vec<(u64, usize)> {
        let each = vec![relais_protocol::record::Outcome::Done; outcomes];
        let outcomes = Outcomes { each, ..Outcomes::default() };
        let committed = Committed { index: relais_protocol::ids::Index(1), outcomes };
        let replies = batches.commit(&committed).into_iter();
        replies.map(|(ticket, own)| (ticket.0, own.outcomes.each.len())).collect()
    }

    #[test]
    fn batches_overlap_under_load_and_end_in_order() {
        let mut batches = Batches::default();
        add(&mut batches, 1, 2);
        assert_eq!(sent(&mut batches), Some(2), "an idle dispatcher proposes at once");
        add(&mut batches, 2, OVERLAP - 1);
        assert_eq!(sent(&mut batches), None);
        add(&mut batches, 3, 1);
        assert_eq!(sent(&mut batches), Some(OVERLAP));
        add(&mut batches, 4, OVERLAP);
        assert_eq!(sent(&mut batches), Some(OVERLAP));
        add(&mut batches, 5, 5 * OVERLAP);
        assert_eq!(sent(&mut batches), None, "not more than {FLIGHTS_MAX} at once");
        assert_eq!(replies(&mut batches, 2), [(1, 2)]);
        let mut effects = Vec::new();
        batches.fail(Rejection::Unknown, &mut effects);
        let unknown = |ticket| Effect::Reply(Ticket(ticket), Err(Rejection::Unknown));
        assert_eq!(effects[..2], [unknown(2), unknown(3)]);
        assert_eq!(effects[2..], [Effect::Reply(Ticket(5), Err(Rejection::NotDispatcher))]);
        assert!(batches.in_flight() && batches.is_empty() && batches.waiting_records == 0);
        assert_eq!(replies(&mut batches, OVERLAP), [(4, OVERLAP)]);
        assert!(!batches.in_flight());
    }

    #[test]
    fn proposals_that_do_not_fit_go_into_the_next_batch() {
        let cancel = |bytes: usize| {
            let empty = Record::Cancel { job: relais_protocol::ids::JobId(1), reason: "".into() };
            Record::Cancel {
                job: relais_protocol::ids::JobId(1),
                reason: "x".repeat(bytes - codec::encoded_len(&empty)).into(),
            }
        };
        let mut batches = Batches::default();
        for (ticket, bytes) in [(1, BATCH_BYTES_MAX / 2), (2, BATCH_BYTES_MAX / 2), (3, 100), (4, RECORD_BYTES_MAX)] {
            batches.add(Ticket(ticket), vec![cancel(bytes)]);
        }
        for records in [2, 1, 1] {
            assert_eq!(sent(&mut batches), Some(records));
            replies(&mut batches, records);
        }
        assert!(!batches.add(Ticket(5), vec![cancel(RECORD_BYTES_MAX), Record::Tick]) && batches.is_empty());
    }

    #[test]
    fn nothing_is_proposed_until_a_merge_has_ended() {
        use relais_protocol::ids::{DispatcherTerm, Generation, Index};
        let (from, since) = (DispatcherTerm::default(), (Generation(0), Index(0)));
        let merge = Merge { from, since, rows: Vec::new(), last: true, now: UnixMs(0) };
        let mut batches = Batches::default();
        add(&mut batches, 1, OVERLAP);
        assert_eq!(sent(&mut batches), Some(OVERLAP));
        batches.add(Ticket(2), vec![Record::Merge(Box::new(merge))]);
        add(&mut batches, 3, OVERLAP);
        assert_eq!(
            sent(&mut batches),
            Some(OVERLAP + 1),
            "records before and beside the merge belong to the same term"
        );
        add(&mut batches, 4, OVERLAP);
        assert_eq!(sent(&mut batches), None);
        replies(&mut batches, OVERLAP);
        assert_eq!(sent(&mut batches), None, "the merge is still in flight");
        replies(&mut batches, OVERLAP + 1);
        assert_eq!(sent(&mut batches), Some(OVERLAP));
        add(&mut batches, 5, OVERLAP);
        assert_eq!(sent(&mut batches), Some(OVERLAP));
    }

    #[test]
    fn a_promotion_is_proposed_alone() {
        let mut batches = Batches::default();
        add(&mut batches, 1, OVERLAP);
        assert_eq!(sent(&mut batches), Some(OVERLAP));
        batches.promote(vec![Record::Promote { node: NodeId(1), incarnation: Incarnation(1) }]);
        add(&mut batches, 2, OVERLAP);
        assert_eq!(sent(&mut batches), None, "the batch in flight belongs to the old term");
        replies(&mut batches, OVERLAP);
        assert_eq!(sent(&mut batches), Some(1));
        assert_eq!(sent(&mut batches), None, "the waiting records belong to the new term");
        replies(&mut batches, 1);
        assert_eq!(sent(&mut batches), Some(OVERLAP));
    }
}
