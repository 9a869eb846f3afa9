//! Gives the dispatcher actor and the worker actor access to their node: clocks, messages, stored state.

use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::cluster::departure::Departure;
use crate::cluster::failover::handover::Handover;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_core::dispatcher::{Input, Now};
use relais_dispatcher::DispatcherContext;
use relais_host::data_dir::Folders;
use relais_protocol::codec;
use relais_protocol::ids::{DispatcherTerm, NodeId};
use relais_protocol::message::{CALL_BYTES_MAX, CONTROL_BYTES_MAX, Orders, OrdersAnswer, Report, ReportAnswer};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::record::Finish;
use relais_protocol::time::Mono;
use relais_transport::Purpose;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A message between the dispatcher and a worker.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum OrdersCall {
    /// To a worker.
    Orders(Orders),
    /// To the dispatcher.
    Report(Box<Report>),
}

/// Time for a worker to accept orders. Later they count as lost and are sent again.
const ORDERS_LIMIT: Duration = Duration::from_secs(2);
/// Encoded bytes of the orders in one message, unless a single order is longer.
const ORDERS_BYTES_MAX: usize = 1 << 20;
/// Time for the dispatcher to answer a report. It answers once the ends in the report are committed.
const REPORT_LIMIT: Duration = Duration::from_secs(2);

/// The node, as the dispatcher actor sees it.
pub(crate) struct NodeOfDispatcher {
    pub node: Arc<Node>,
    pub replica: Arc<Replica>,
    pub handover: Arc<Handover>,
}

impl DispatcherContext for NodeOfDispatcher {
    fn now(&self) -> Now {
        Now { mono: self.node.clock.mono(), unix: self.node.clock.unix() }
    }

    fn order(&self, to: NodeId, orders: Orders) {
        let Orders { dispatcher_term, incarnation, orders } = orders;
        for orders in codec::split(orders, usize::MAX, ORDERS_BYTES_MAX) {
            let orders = Orders { dispatcher_term, incarnation, orders };
            let mut sending = send_orders(self.node.clone(), to, orders).boxed();
            // The first step already sends the orders, on this thread.
            match sending.as_mut().now_or_never() {
                Some(answer) => note_answer(&self.node, to, answer),
                None => {
                    let node = self.node.clone();
                    tokio::spawn(async move { note_answer(&node, to, sending.await) });
                }
            }
        }
    }

    fn drained(&self) {
        self.handover.drained.notify_waiters();
    }

    fn promote_failed(&self) {
        self.node.election.promote_failed();
    }

    fn voters(&self) -> usize {
        if self.replica.is_pair() { 2 } else { self.node.election.view().voters.len() }
    }

    fn now_us(&self) -> u64 {
        self.node.clock.mono_us()
    }

    fn committed(&self, took_us: u64) {
        self.node.counters.commit_seconds.observe(took_us as f64 / 1e6);
    }
}

async fn send_orders(node: Arc<Node>, to: NodeId, orders: Orders) -> Option<OrdersAnswer> {
    if to == node.id {
        return node.worker.order(orders).await;
    }
    let request = Bytes::from(codec::encode_packed(codec::FORMAT, &OrdersCall::Orders(orders)));
    let limit = node.limit_to(to, ORDERS_LIMIT, request.len());
    let answer = node.transport()?.call(to, Purpose::Orders, request, limit).await.ok()?;
    codec::decode(codec::FORMAT, &answer, CONTROL_BYTES_MAX).ok()
}

/// Handles a worker's answer to its orders.
fn note_answer(node: &Node, to: NodeId, answer: Option<OrdersAnswer>) {
    match answer {
        Some(OrdersAnswer::Accepted) => {}
        Some(OrdersAnswer::StaleTerm(dispatcher_term)) => {
            tracing::warn!(%to, %dispatcher_term, "a worker that has switched to a newer dispatcher \
             rejected this node's orders");
            node.counters.stale_orders.fetch_add(1, Ordering::Relaxed);
        }
        Some(OrdersAnswer::StaleIncarnation(_) | OrdersAnswer::NoLease) | None => {
            node.dispatcher.input(Input::OrdersFailed(to));
        }
    }
}

/// The node, as the worker actor sees it.
pub(crate) struct NodeOfWorker {
    pub node: Arc<Node>,
    pub departure: Arc<Departure>,
}

impl relais_worker::actor::WorkerContext for NodeOfWorker {
    fn now(&self) -> Mono {
        self.node.clock.mono()
    }

    fn report(&self, to: NodeId, report: Report) -> BoxFuture<'static, Option<ReportAnswer>> {
        let node = self.node.clone();
        async move { send_report(&node, to, report).await }.boxed()
    }

    fn remember(&self, dispatcher_term: DispatcherTerm) -> BoxFuture<'static, ()> {
        self.node.state_file.remember(dispatcher_term).boxed()
    }

    fn keep(&self, unsettled: &[Finish]) {
        self.node.state_file.unsettled(codec::encode(codec::FORMAT, unsettled));
    }

    fn left(&self) {
        self.departure.left.notify_waiters();
    }

    fn is_alone(&self) -> bool {
        let me = self.node.id;
        if !self.node.election.view().voters.iter().eq([&me]) {
            return false;
        }
        let ledger = self.node.ledger.read();
        let mut others = ledger.nodes().filter(|row| row.id != me && row.node_state != NodeState::Left);
        ledger.node(me).is_some() && others.next().is_none()
    }
}

async fn send_report(node: &Node, to: NodeId, report: Report) -> Option<ReportAnswer> {
    if to == node.id {
        return tokio::time::timeout(node.network.limit(REPORT_LIMIT), node.dispatcher.report(report)).await.ok();
    }
    let request = Bytes::from(codec::encode_packed(codec::FORMAT, &OrdersCall::Report(Box::new(report))));
    // Its results travel twice: to the dispatcher, and from there to the voters.
    let limit = node.limit_to(to, REPORT_LIMIT, 2 * request.len());
    let answer = node.transport()?.call(to, Purpose::Orders, request, limit).await.ok()?;
    codec::decode(codec::FORMAT, &answer, CALL_BYTES_MAX).ok()
}

/// Reads the ends of attempts that the last run of this process had not reported yet.
#[must_use]
pub(crate) fn unreported_ends(folders: &Folders) -> Vec<Finish> {
    let bytes = std::fs::read(folders.unsettled()).unwrap_or_default();
    if bytes.is_empty() {
        return Vec::new();
    }
    // The file may be long: many attempts with large results can end together.
    codec::decode(codec::FORMAT, &bytes, bytes.len()).unwrap_or_else(|error| {
        tracing::warn!(%error, "can't read the job results that were still unreported when the node restarted; those jobs \
            will be treated as lost and run again");
        Vec::new()
    })
}
