//! Reports to the dispatcher. They are the worker's heartbeat, and carry the results of attempts until the dispatcher
//! has settled them.

use super::{Effect, GOODBYE_MS, InFlight, Worker};
use relais_protocol::codec;
use relais_protocol::fields::field;
use relais_protocol::message::Report;
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::Finish;
use relais_protocol::time::Mono;

/// How long a heartbeat waits for unreported results, in ms. If attempts end faster than they can be reported, it can't
/// wait for all of them.
const HEARTBEAT_DELAY_MAX_MS: u64 = 2_000;
/// The shortest time between two reports while results are gathered, in ms.
const GATHER_MS: u64 = 20;

impl Worker {
    /// Returns until when the unreported results wait for others, if they do. Each report costs a journal entry, which
    /// takes more time than a short process. They wait only while that leaves no core idle.
    #[must_use]
    pub fn gathers_until(&self, now: Mono) -> Option<Mono> {
        let is_full = self.running.len() + self.unsettled.len() >= self.facts.slots as usize;
        let gathers = !self.unreported.is_empty() && is_full && self.running.len() >= self.config.busy_from;
        Some(self.reported_at.plus(GATHER_MS)).filter(|until| gathers && now < *until)
    }

    pub(super) fn maybe_report(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.leaving.is_some_and(|since| now.since(since) > GOODBYE_MS) {
            effects.push(Effect::Left);
            return;
        }
        let Some(dispatcher) = self.dispatcher else { return };
        // The news that this node leaves must neither overtake a result, nor be overtaken by a heartbeat.
        let may_overlap = self.in_flight.allow_overlap() && !self.finishing && self.leaving.is_none();
        let has_turn = self.in_flight.is_empty() || may_overlap;
        if !has_turn || self.facts.name.is_empty() {
            return;
        }

        let heartbeat = now >= self.heartbeat_at && !self.in_flight.has_heartbeat();
        if now < self.no_report_before
            || !heartbeat && (self.unreported.is_empty() || self.gathers_until(now).is_some())
        {
            return;
        }
        let (finished, bytes) = self.next_results();
        // Facts, running attempts and the goodbye come after all results. Otherwise the dispatcher would take attempts
        // whose results are still unreported for lost.
        let heartbeat =
            heartbeat && (self.unreported.is_empty() || now.since(self.heartbeat_at) >= HEARTBEAT_DELAY_MAX_MS);
        let goodbye = self.leaving.is_some() && self.unreported.is_empty();
        let running = heartbeat.then(|| self.running.iter().map(|(job, running)| (*job, running.fence)).collect());
        if heartbeat {
            self.heartbeat_at = now.plus(self.config.heartbeat_ms);
        }
        self.reports += 1;
        self.reported_at = now;
        let results = finished.iter().map(|finish| (finish.job, finish.fence)).collect();
        self.in_flight.add(InFlight {
            number: self.reports,
            sent_at: now,
            is_heartbeat: heartbeat,
            goodbye,
            results,
            bytes,
        });
        effects.push(Effect::Report(
            dispatcher,
            self.reports,
            Box::new(Report {
                dispatcher_term: self.dispatcher_term,
                node: self.me,
                incarnation: self.incarnation,
                sent_at: now,
                running,
                finished,
                facts: heartbeat.then(|| Box::new(self.current_facts())),
                leaving: self.finishing,
                goodbye,
            }),
        ));
    }

    fn current_facts(&self) -> NodeFacts {
        let mut facts = self.facts.clone();
        facts.fields.extend(self.starts_exclusive_work().then_some(field::StartsExclusiveWork(())));
        facts.fields.extend(self.stop_timeout_ms.map(field::StopTimeout));
        facts
    }

    /// Takes as many unreported results as fit into one report. Also returns about how many bytes they have.
    fn next_results(&mut self) -> (Vec<Finish>, usize) {
        let (mut ends, mut bytes) = (Vec::new(), 0);
        while let Some(key) = self.unreported.first().filter(|_| ends.len() < self.config.finished_max) {
            if let Some(end) = self.unsettled.get(key) {
                bytes += codec::encoded_len(end);
                if bytes > self.config.finished_bytes_max && !ends.is_empty() {
                    break;
                }
                ends.push(end.clone());
            }
            self.unreported.pop_first();
        }
        (ends, bytes)
    }

    /// Queues the unsettled results again that are in no report. A dispatcher that has no room for them renews the lease, but settles
    /// nothing. They are sent again with the next heartbeat.
    pub(super) fn requeue_unsettled(&mut self, now: Mono) {
        let reported = self.unreported.len();
        self.unreported.extend(self.unsettled.keys().filter(|attempt| !self.in_flight.has_result(attempt)));
        if self.unreported.len() > reported {
            self.no_report_before = now.plus(self.config.heartbeat_ms);
        }
    }

    pub(super) fn retry_report(&mut self, now: Mono) {
        self.in_flight.forget();
        self.unreported = self.unsettled.keys().copied().collect();
        self.heartbeat_at = now;
        self.no_report_before = now.plus(self.config.heartbeat_ms / 10);
    }
}
