//! The messages that the rest of the node sends to the dispatcher, and their handlers.
//!
//! Most requests can only be answered once a journal entry is committed. Their handlers give the core a ticket, which comes back
//! with the answer in a later effect.

use super::DispatcherActor;
use actix::prelude::*;
use relais_core::dispatcher::{Input, Rejection, Ticket};
use relais_mailbox::{Deferred, Responder, defer};
use relais_protocol::ids::{Fence, JobId, LeaseRequestId};
use relais_protocol::jobs::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeasePoll};
use relais_protocol::message::{Report, ReportAnswer};
use relais_protocol::record::{Committed, Record};
use relais_protocol::time::UnixMs;

/// A requester that is waiting for its reply.
pub(super) enum Requester {
    Proposal(Responder<Result<Committed, Rejection>>),
    Report(Responder<ReportAnswer>),
    Leases(LeaseRequestId, Responder<Result<LeaseGrant, Rejection>>),
    Heartbeat(Responder<HeartbeatAnswer>),
}

impl DispatcherActor {
    fn issue_ticket<T>(&mut self, requester: impl FnOnce(Responder<T>) -> Requester) -> (Ticket, Deferred<T>) {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;

        let (reply, responder) = defer();
        self.requesters.insert(ticket, requester(responder));
        (ticket, reply)
    }
}

#[derive(Message)]
#[rtype(result = "Result<Committed, Rejection>")]
pub(super) struct Propose(pub(super) Vec<Record>);

impl Handler<Propose> for DispatcherActor {
    type Result = Deferred<Result<Committed, Rejection>>;

    fn handle(&mut self, Propose(records): Propose, ctx: &mut Context<Self>) -> Self::Result {
        let (ticket, reply) = self.issue_ticket(Requester::Proposal);
        self.step(Input::Propose(ticket, records), ctx);
        reply
    }
}

#[derive(Message)]
#[rtype(result = "ReportAnswer")]
pub(super) struct WorkerReport(pub(super) Box<Report>);

impl Handler<WorkerReport> for DispatcherActor {
    type Result = Deferred<ReportAnswer>;

    fn handle(&mut self, WorkerReport(report): WorkerReport, ctx: &mut Context<Self>) -> Self::Result {
        let (ticket, reply) = self.issue_ticket(Requester::Report);
        self.step(Input::Report(ticket, report), ctx);
        reply
    }
}

#[derive(Message)]
#[rtype(result = "Result<LeaseGrant, Rejection>")]
pub(super) struct RequestLeases(pub(super) Box<LeasePoll>);

impl Handler<RequestLeases> for DispatcherActor {
    type Result = Deferred<Result<LeaseGrant, Rejection>>;

    fn handle(&mut self, RequestLeases(poll): RequestLeases, ctx: &mut Context<Self>) -> Self::Result {
        let (ticket, reply) = self.issue_ticket(|responder| Requester::Leases(poll.ask.id, responder));
        self.step(Input::Ask(ticket, poll), ctx);
        reply
    }
}

#[derive(Message)]
#[rtype(result = "HeartbeatAnswer")]
pub(super) struct Heartbeat(pub(super) Box<LeaseHeartbeat>);

impl Handler<Heartbeat> for DispatcherActor {
    type Result = Deferred<HeartbeatAnswer>;

    fn handle(&mut self, Heartbeat(heartbeat): Heartbeat, ctx: &mut Context<Self>) -> Self::Result {
        let (ticket, reply) = self.issue_ticket(Requester::Heartbeat);
        self.step(Input::Heartbeat(ticket, heartbeat), ctx);
        reply
    }
}

#[derive(Message)]
#[rtype(result = "Vec<Option<String>>")]
pub(super) struct ReadProgress(pub(super) Vec<(JobId, Fence)>);

impl Handler<ReadProgress> for DispatcherActor {
    type Result = Vec<Option<String>>;

    fn handle(&mut self, ReadProgress(attempts): ReadProgress, _: &mut Context<Self>) -> Self::Result {
        attempts.into_iter().map(|(job, fence)| self.core.external_progress(job, fence)).collect()
    }
}

/// An event that needs no reply, such as an applied journal entry or a lost connection.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Notify(pub(super) Input);

impl Handler<Notify> for DispatcherActor {
    type Result = ();

    fn handle(&mut self, Notify(input): Notify, ctx: &mut Context<Self>) {
        self.step(input, ctx);
    }
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ExplainTerm {
    pub(super) cause: &'static str,
    pub(super) suspected_at: UnixMs,
    pub(super) confirmed_at: Option<UnixMs>,
}

impl Handler<ExplainTerm> for DispatcherActor {
    type Result = ();

    fn handle(&mut self, term: ExplainTerm, _: &mut Context<Self>) {
        self.core.explain_term(term.cause, term.suspected_at, term.confirmed_at);
    }
}
