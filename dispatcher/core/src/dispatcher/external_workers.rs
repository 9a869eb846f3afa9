//! The dispatcher's view of external workers: their requests for jobs, and their leases.
//!
//! ```text
//! request ─► waiting ─► granting (record in flight) ─► reply with leases
//!              ▲           └ no job left: waits again
//!              └── starts when a matching job is queued, or in the entry that submits one
//! ```
//!
//! A grant is a record, and the client gets its reply after the commit. Heartbeats are not records: the dispatcher
//! tracks the end of each lease on its monotonic clock, and a new dispatcher renews all leases in full. Without a
//! majority no lease is renewed, since another dispatcher may have given it up.
//!
//! Silence isn't a timeout, because the attempt may have finished in time. Only a heartbeat after the deadline shows that it hasn't.
//!
//! Each attempt stores the id of its request. So any dispatcher can answer a repeated request with the same leases.

use super::batches::{Batches, is_stale};
use super::{DispatcherCore, Effect, Now, Rejection, Ticket};
use crate::ledger::{Event, Ledger};
use relais_protocol::ids::{Fence, JobId, LeaseRequestId, NodeId};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::lease::{
    HeartbeatAnswer, Lease, LeaseEnd, LeaseGrant, LeaseHeartbeat, LeaseOutcome, LeasePoll, LeaseRequest,
};
use relais_protocol::jobs::spec::{Labels, StartTime};
use relais_protocol::jobs::state::StateName;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::{Committed, Outcome, Outcomes, Record};
use relais_protocol::time::Mono;
use std::collections::BTreeMap;

/// How much the proof of a majority may be overdue when a lease is renewed, in ms.
const PROOF_LATE_MS: u64 = 400;
/// A heartbeat that arrives long after a timeout may have been stuck in the network. The result gets this long to follow, in ms.
const LATE_RESULT_MS: u64 = 3_000;

/// A lease of an external worker.
struct ExternalLease {
    request: Option<LeaseRequestId>,
    until: Mono,
    /// Set once a heartbeat has shown that the attempt has reached its timeout.
    times_out_at: Option<Mono>,
    /// The end of the timeout on the monotonic clock, if this dispatcher granted the lease. It guards against a wall clock that jumps.
    earliest_timeout: Mono,
    /// Whether its end was proposed.
    ending: bool,
    /// The last progress that the worker reported to this dispatcher.
    progress: Option<String>,
}

impl ExternalLease {
    /// Returns a lease that has its full length from `now` on.
    fn full(now: Mono, ledger: &Ledger, job: JobId, fence: Fence) -> Self {
        let worker = ledger.external_worker(job, fence).map(|(worker, _)| worker);
        let until = now.plus(worker.map_or(0, |worker| worker.lease_ms));
        Self {
            request: worker.map(|worker| worker.ask),
            until,
            times_out_at: None,
            earliest_timeout: Mono(0),
            ending: false,
            progress: None,
        }
    }

    fn ends_at(&self, lost_after_ms: u64) -> Mono {
        let timeout = self.times_out_at.map(|at| at.max(self.earliest_timeout.plus(lost_after_ms)));
        timeout.unwrap_or_else(|| self.until.plus(lost_after_ms))
    }
}

/// A client that waits for jobs.
struct LeaseWaiter {
    ticket: Ticket,
    ask: LeaseRequest,
    until: Mono,
    /// Whether the client has disconnected. Jobs that are leased for it are released.
    withdrawn: bool,
}

/// All leases of external workers, and the clients that wait for one.
#[derive(Default)]
pub(super) struct ExternalWorkers {
    held: BTreeMap<(JobId, Fence), ExternalLease>,
    /// In the order of arrival.
    waiting: Vec<LeaseWaiter>,
    granting: BTreeMap<Ticket, LeaseWaiter>,
}

impl ExternalWorkers {
    /// Adds full leases for all attempts on external workers that are not known here, at the start of a term and after
    /// a merge.
    pub(super) fn begin(&mut self, now: Mono, ledger: &Ledger) {
        for (job, fence) in ledger.running_on(NodeId::EXTERNAL_WORKER) {
            self.held.entry((job, fence)).or_insert_with(|| ExternalLease::full(now, ledger, job, fence));
        }
    }

    /// Renews all leases in full after a pause in which heartbeats could not be handled.
    pub(super) fn renew_all(&mut self, now: Mono, ledger: &Ledger) {
        for ((job, fence), held) in &mut self.held {
            let lease_ms = ledger.external_worker(*job, *fence).map_or(0, |(own, _)| own.lease_ms);
            held.until = held.until.max(now.plus(lease_ms));
        }
    }

    /// Adds and removes leases according to applied events.
    pub(super) fn follow(&mut self, now: Mono, ledger: &Ledger, events: &[Event]) {
        for event in events {
            match *event {
                Event::State { job, state } if state != StateName::Running && !self.held.is_empty() => {
                    let of_job = self.held.range((job, Fence(0))..=(job, Fence(u64::MAX))).map(|(key, _)| *key);
                    of_job.collect::<Vec<_>>().iter().for_each(|key| drop(self.held.remove(key)));
                }
                Event::Started { job, node: NodeId::EXTERNAL_WORKER, fence, .. } => {
                    let timeout_ms = ledger.running_job(job, fence).and_then(|(job, _)| job.spec.options().timeout_ms);
                    let earliest_timeout = now.plus(timeout_ms.unwrap_or(0));
                    let lease = ExternalLease { earliest_timeout, ..ExternalLease::full(now, ledger, job, fence) };
                    self.held.insert((job, fence), lease);
                }
                Event::Merged { .. } => self.begin(now, ledger),
                _ => {}
            }
        }
    }

    /// Allows the ends of leases to be proposed again, since the records failed.
    pub(super) fn retry(&mut self) {
        self.held.values_mut().for_each(|held| held.ending = false);
    }

    /// Does the same if the records were rejected because their term had ended.
    pub(super) fn retry_if_stale(&mut self, outcomes: &Outcomes) {
        if is_stale(outcomes) {
            self.retry();
        }
    }

    /// Replies to lease requests whose records failed.
    pub(super) fn reject_failed(&mut self, effects: &mut [Effect]) {
        for effect in effects {
            if let Effect::Reply(ticket, Err(rejection)) = *effect
                && let Some(waiter) = self.granting.remove(&ticket)
            {
                *effect = Effect::LeaseGrant(waiter.ticket, Err(rejection));
            }
        }
    }

    /// Rejects all waiting requests when the role is lost. The clients ask the next dispatcher.
    pub(super) fn depose(&mut self, batches: &mut Batches, effects: &mut Vec<Effect>) {
        self.reject_failed(effects);
        for ticket in self.granting.keys() {
            batches.forget(*ticket);
        }
        let all = self.granting.values().chain(&self.waiting);
        effects.extend(all.map(|waiter| Effect::LeaseGrant(waiter.ticket, Err(Rejection::NotDispatcher))));
        *self = Self::default();
    }
}

fn release((job, fence): (JobId, Fence)) -> Record {
    Record::LeaseEnd(Box::new(LeaseEnd { job, fence, how: LeaseOutcome::Released }))
}

/// Returns whether a record submits a job that the request can probably lease at once. The ledger decides.
fn submits_for(record: &Record, ask: &LeaseRequest) -> bool {
    let Record::Submit(submit) = record else { return false };
    let (spec, options) = (&submit.spec, submit.spec.options());
    spec.kind() == JobKind::External
        && options.start == StartTime::Now
        && options.depends_on.is_empty()
        && ask.takes(&options.requires)
        && (ask.queues.is_empty() || ask.queues.iter().any(|pattern| pattern.matches(spec.queue.as_str())))
}

impl DispatcherCore {
    /// Handles a request for jobs.
    pub(super) fn ask(
        &mut self,
        now: Now,
        ledger: &Ledger,
        ticket: Ticket,
        poll: LeasePoll,
        effects: &mut Vec<Effect>,
    ) {
        let rejection = match self.dispatcher_term {
            None => Some(Rejection::NotDispatcher),
            Some(_) => self.batches.is_stopped().then_some(Rejection::Full),
        };
        if let Some(rejection) = rejection {
            effects.push(Effect::LeaseGrant(ticket, Err(rejection)));
            return;
        }
        if let Some(leases) = self.earlier_answer(now, ledger, &poll) {
            let granted = leases.map(|leases| LeaseGrant { index: ledger.applied(), leases });
            effects.push(Effect::LeaseGrant(ticket, granted));
            return;
        }
        let until = now.mono.plus(poll.wait_ms);
        let waiter = LeaseWaiter { ticket, ask: poll.ask, until, withdrawn: false };
        // This request may be a repetition because the reply to the first one was lost. Then the first one is still
        // waiting or being granted.
        let id = waiter.ask.id;
        let mut old: Vec<Ticket> =
            self.external_workers.waiting.extract_if(.., |one| one.ask.id == id).map(|one| one.ticket).collect();
        if let Some(granting) = self.external_workers.granting.values_mut().find(|one| one.ask.id == id) {
            granting.withdrawn = false;
            old.push(std::mem::replace(&mut granting.ticket, ticket));
        } else {
            self.external_workers.waiting.push(waiter);
        }
        effects.extend(old.into_iter().map(|ticket| Effect::LeaseGrant(ticket, Err(Rejection::Unknown))));
        self.reply_to_expired_requests(now, effects);
    }

    /// Returns the leases that a request has already got, if there are any.
    fn earlier_answer(&mut self, now: Now, ledger: &Ledger, poll: &LeasePoll) -> Option<Result<Vec<Lease>, Rejection>> {
        let id = poll.ask.id;
        if !id.is_repeatable() {
            let before = if poll.again { ledger.granted_to(id) } else { Vec::new() };
            return (!before.is_empty()).then(|| Ok(self.committed_leases(now, ledger, before)));
        }
        // The end of that grant may release the jobs, so the repetition must wait for it.
        if self.external_workers.granting.values().any(|waiter| waiter.ask.id == id) {
            return None;
        }

        let of_request = self.external_workers.held.iter().filter(|(_, held)| held.request == Some(id));
        let attempts: Vec<(JobId, Fence)> = of_request.map(|(attempt, _)| *attempt).collect();

        // The worker can't tell this answer from a first one, and counts on whole leases.
        let mut leases = Vec::new();
        for (job, fence) in attempts {
            match self.heartbeat(now, ledger, &LeaseHeartbeat { job, fence, progress: None }) {
                HeartbeatAnswer::Held { expires_at, .. } => leases.push(Lease { job, fence, expires_at }),
                HeartbeatAnswer::Over => {}
                HeartbeatAnswer::Busy => return Some(Err(Rejection::Unknown)),
            }
        }
        (!leases.is_empty()).then_some(Ok(leases))
    }

    /// Returns the leases of committed attempts for the reply.
    fn committed_leases(&self, now: Now, ledger: &Ledger, leases: Vec<(JobId, Fence)>) -> Vec<Lease> {
        let until = |(job, fence)| {
            let remaining = self.external_workers.held.get(&(job, fence))?.until.0.saturating_sub(now.mono.0);
            ledger.external_worker(job, fence).map(|_| Lease { job, fence, expires_at: now.unix.plus(remaining) })
        };
        leases.into_iter().filter_map(until).collect()
    }

    /// Handles the disconnection of a client: removes its waiting request, and releases jobs that were leased for it.
    pub(super) fn withdraw(&mut self, ledger: &Ledger, id: LeaseRequestId, effects: &mut Vec<Effect>) {
        let gone = self.external_workers.waiting.extract_if(.., |waiter| waiter.ask.id == id);
        effects.extend(gone.map(|waiter| Effect::LeaseGrant(waiter.ticket, Ok(LeaseGrant::default()))));
        for waiter in self.external_workers.granting.values_mut().filter(|waiter| waiter.ask.id == id) {
            waiter.withdrawn = true;
        }
        // The worker may already run these jobs, after a repetition at another node. A release would run them twice.
        if id.is_repeatable() {
            return;
        }
        let granted = ledger.granted_to(id);
        if self.dispatcher_term.is_some() && !granted.is_empty() {
            self.batches.add_own(granted.into_iter().map(release).collect());
        }
    }

    /// Renews a lease.
    pub(super) fn heartbeat(&mut self, now: Now, ledger: &Ledger, heartbeat: &LeaseHeartbeat) -> HeartbeatAnswer {
        if self.dispatcher_term.is_none() || !self.majority || self.pause.is_active() {
            return HeartbeatAnswer::Busy;
        }
        let Some((external_worker, cancel)) = ledger.external_worker(heartbeat.job, heartbeat.fence) else {
            if ledger.awaits_late_result(heartbeat.job, heartbeat.fence) {
                return HeartbeatAnswer::Held { expires_at: now.unix, cancel: false };
            }
            return HeartbeatAnswer::Over;
        };
        // External workers count a whole lease from each answer, so they can't be given a shorter one.
        if self.proof.lease_ms(now.mono, external_worker.lease_ms) + PROOF_LATE_MS < external_worker.lease_ms {
            return HeartbeatAnswer::Busy;
        }
        let grace_left_ms = ledger.timeout_grace_left_ms(heartbeat.job, heartbeat.fence, self.stamp(now, ledger));
        match self.external_workers.held.get_mut(&(heartbeat.job, heartbeat.fence)) {
            // The next entry may already give the job to another worker.
            Some(held) if held.ending => HeartbeatAnswer::Over,
            Some(held) if grace_left_ms == Some(0) => {
                held.times_out_at.get_or_insert(now.mono.plus(LATE_RESULT_MS));
                HeartbeatAnswer::Over
            }
            Some(held) => {
                held.times_out_at = held.times_out_at.or(grace_left_ms.map(|ms| now.mono.plus(ms)));
                held.until = held.until.max(now.mono.plus(external_worker.lease_ms));
                if heartbeat.progress.is_some() {
                    held.progress.clone_from(&heartbeat.progress);
                }
                HeartbeatAnswer::Held { expires_at: now.unix.plus(external_worker.lease_ms), cancel }
            }
            None => HeartbeatAnswer::Busy,
        }
    }

    /// Returns the last progress that the external worker of an attempt reported.
    #[must_use]
    pub fn external_progress(&self, job: JobId, fence: Fence) -> Option<String> {
        self.external_workers.held.get(&(job, fence))?.progress.clone()
    }

    /// Returns the number of leases of external workers.
    #[must_use]
    pub fn external_leases(&self) -> usize {
        self.external_workers.held.len()
    }

    /// Handles a committed lease record. Returns the reply, or nothing if no job was left and the request keeps
    /// waiting. Returns `None` if the ticket does not belong to a lease request.
    pub(super) fn granted(
        &mut self,
        now: Now,
        ledger: &Ledger,
        ticket: Ticket,
        committed: &Committed,
    ) -> Option<Vec<Effect>> {
        let waiter = self.external_workers.granting.remove(&ticket)?;
        let Some(Outcome::Leased(leases)) = committed.outcomes.each.first() else {
            return Some(vec![Effect::LeaseGrant(waiter.ticket, Err(Rejection::NotDispatcher))]);
        };
        if waiter.withdrawn && !leases.is_empty() {
            self.batches.add_own(leases.iter().copied().map(release).collect());
            // A repetition must not get them while their release is in flight.
            for attempt in leases {
                self.external_workers.held.entry(*attempt).and_modify(|held| held.ending = true);
            }
        }
        let is_over = waiter.withdrawn || now.mono >= waiter.until;
        if leases.is_empty() && !is_over {
            self.external_workers.waiting.insert(0, waiter);
            return Some(Vec::new());
        }
        let leases = if waiter.withdrawn { Vec::new() } else { self.committed_leases(now, ledger, leases.clone()) };
        Some(vec![Effect::LeaseGrant(waiter.ticket, Ok(LeaseGrant { index: committed.index, leases }))])
    }

    /// Proposes lease records for waiting requests that match a queued job, or one that the next entry submits. The others
    /// keep waiting and cost no entry.
    pub(super) fn propose_grants(&mut self, ledger: &Ledger) {
        if self.external_workers.waiting.is_empty() || self.dispatcher_term.is_none() || !self.batches.is_open() {
            return;
        }
        let in_flight = |ask: &LeaseRequest| {
            let same = self.external_workers.granting.values().filter(|one| criteria(&one.ask) == criteria(ask));
            same.map(|one| usize::from(one.ask.max)).sum::<usize>()
        };
        let coming = |ask: &LeaseRequest| self.batches.next_few().filter(|record| submits_for(record, ask)).count();
        let mut remaining: BTreeMap<Criteria<'_>, usize> = BTreeMap::new();
        let mut chosen = Vec::new();
        for (place, waiter) in self.external_workers.waiting.iter().enumerate() {
            let ask = &waiter.ask;
            let count = || (ledger.count_leasable(ask, COUNTED_JOBS_MAX) + coming(ask)).saturating_sub(in_flight(ask));
            let available = remaining.entry(criteria(ask)).or_insert_with(count);
            if *available > 0 {
                *available = available.saturating_sub(usize::from(waiter.ask.max));
                chosen.push(place);
            }
        }
        for place in chosen.into_iter().rev() {
            let waiter = self.external_workers.waiting.remove(place);
            self.batches.add(waiter.ticket, vec![Record::Lease(Box::new(waiter.ask.clone()))]);
            self.external_workers.granting.insert(waiter.ticket, waiter);
        }
    }

    /// Replies to requests whose wait time has passed, and ends leases that were not renewed or have timed out.
    pub(super) fn tick_leases(&mut self, now: Now, ledger: &Ledger, effects: &mut Vec<Effect>) {
        self.reply_to_expired_requests(now, effects);
        if self.batches.is_stopped() {
            return;
        }
        let mut expired = Vec::new();
        for (&(job, fence), held) in &mut self.external_workers.held {
            if held.ending || now.mono < held.ends_at(self.config.lost_after_ms) {
                continue;
            }
            held.ending = true;
            let timed_out = held.times_out_at.and_then(|_| ledger.timeout_result(ledger.running_job(job, fence)?.0));
            expired.push(match timed_out {
                Some(finish) => Record::Finish(Box::new(finish)),
                None => Record::LeaseEnd(Box::new(LeaseEnd { job, fence, how: LeaseOutcome::Expired })),
            });
        }
        expired.into_iter().for_each(|record| self.batches.add_own(vec![record]));
    }

    /// Returns when the first lease expires, or the first request has waited long enough.
    pub(super) fn next_lease_end_at(&self) -> Option<Mono> {
        let leases = self.external_workers.held.values().map(|held| held.ends_at(self.config.lost_after_ms));
        leases.chain(self.external_workers.waiting.iter().map(|waiter| waiter.until)).min()
    }

    fn reply_to_expired_requests(&mut self, now: Now, effects: &mut Vec<Effect>) {
        // A request with no wait time is still tried once: `propose_grants` runs right after this.
        let is_over = |waiter: &mut LeaseWaiter| now.mono > waiter.until;
        let expired = self.external_workers.waiting.extract_if(.., is_over);
        effects.extend(expired.map(|waiter| Effect::LeaseGrant(waiter.ticket, Ok(LeaseGrant::default()))));
    }
}

/// The most queued jobs that are counted for requests with the same criteria.
const COUNTED_JOBS_MAX: usize = 1_024;

/// The criteria of a lease request: queues, kinds and labels.
type Criteria<'a> = (&'a [QueuePattern], &'a [String], &'a Labels);

fn criteria(ask: &LeaseRequest) -> Criteria<'_> {
    (&ask.queues, &ask.kinds, &ask.labels)
}
