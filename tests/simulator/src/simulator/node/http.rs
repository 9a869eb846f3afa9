//! Handles requests as a node's HTTP API does.
//!
//! It assigns ids to new jobs and forwards the request to the dispatcher. While there is no dispatcher, it holds the
//! request for up to 3 s and sends it again under the same ids.

use crate::simulator::Simulation;
use crate::simulator::events::{EPILOGUE_CLIENT, Event, FIRST_EXTERNAL_WORKER, Message, ProcessEvent};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::record::{Committed, Outcome, Record, Refusal};
use std::collections::BTreeMap;

/// How long a request is held while there is no dispatcher, in ms.
const HELD_MS: u64 = 3_000;
/// The time limit for the dispatcher's answer to one try, in ms.
const TRY_LIMIT_MS: u64 = 1_000;
/// The pause between two tries, in ms.
const RETRY_DELAY_MS: u64 = 10;

/// Requests that wait for the dispatcher.
#[derive(Default)]
pub(crate) struct HeldRequests {
    held: BTreeMap<u64, Request>,
    tries: BTreeMap<u64, u64>,
}

struct Request {
    client: usize,
    records: Vec<Record>,
    until: u64,
}

impl HeldRequests {
    /// Returns the clients that wait, each with its call.
    pub(crate) fn waiting(&self) -> Vec<(usize, u64)> {
        self.held.iter().map(|(call, request)| (request.client, *call)).collect()
    }
}

impl Simulation {
    /// Handles a client's request, and returns the ids of the submitted jobs.
    pub(crate) fn on_request(&mut self, id: NodeId, client: usize, call: u64, mut records: Vec<Record>) -> Vec<JobId> {
        let now = self.now;
        let wall = self.node(id).wall(now);
        let mut ids = Vec::new();
        for record in &mut records {
            // A record that already has an id is a retry.
            if let Record::Submit(submit) = record
                && submit.id == JobId(0)
            {
                submit.id = JobId::v7(wall.0, self.rng.next_u128());
                ids.push(submit.id);
            }
        }
        let until = now + HELD_MS + self.allowance_ms(id);
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.requests.held.insert(call, Request { client, records, until });
        }
        self.schedule_in_process(id, 0, ProcessEvent::RetryRequest(call));
        ids
    }

    /// Sends a held request to the dispatcher.
    pub(crate) fn retry_request(&mut self, id: NodeId, call: u64) {
        let now = self.now;
        let number = self.new_call();
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let Some(request) = process.requests.held.get(&call) else { return };
        if now >= request.until {
            let client = request.client;
            process.requests.held.remove(&call);
            self.answer_client(client, call, None);
            return;
        }
        let Some(dispatcher) = process.election.heard_dispatcher(process.mono(now)) else {
            self.schedule_in_process(id, RETRY_DELAY_MS, ProcessEvent::RetryRequest(call));
            return;
        };
        let records = request.records.clone();
        process.requests.tries.insert(number, call);
        self.schedule_in_process(id, TRY_LIMIT_MS + self.allowance_ms(id), ProcessEvent::CallTimedOut(number));
        self.send(id, dispatcher, Message::Propose(number, records));
    }

    pub(crate) fn on_propose_answer(&mut self, id: NodeId, number: u64, committed: Option<Committed>) {
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let Some(call) = process.requests.tries.remove(&number) else { return };
        let void = Outcome::Refused(Refusal::StaleTerm);
        let done = committed.filter(|committed| !committed.outcomes.each.contains(&void));
        match done {
            Some(committed) => {
                if let Some(request) = process.requests.held.remove(&call) {
                    self.answer_client(request.client, call, Some(committed));
                }
            }
            None => self.schedule_in_process(id, RETRY_DELAY_MS, ProcessEvent::RetryRequest(call)),
        }
    }

    /// Delivers an answer to its client. Requests that are sent only once have no receiver.
    pub(crate) fn answer_arrived(&mut self, client: usize, call: u64, answer: Option<Committed>) {
        match client {
            EPILOGUE_CLIENT => self.on_epilogue_answer(call, answer),
            client if client < self.clients.len() => self.on_answer(client, call, answer),
            client if client >= FIRST_EXTERNAL_WORKER => self.on_end_answer(client, call, answer),
            _ => {}
        }
    }

    pub(crate) fn answer_client(&mut self, client: usize, call: u64, answer: Option<Committed>) {
        self.schedule(0, Event::Answer(client, call, answer));
    }
}
