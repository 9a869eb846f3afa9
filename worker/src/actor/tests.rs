//! Tests of the actor, with a disk and a dispatcher that the test controls.

use super::*;
use crate::core::WorkerConfig;
use futures::FutureExt;
use parking_lot::Mutex;
use relais_protocol::ids::{Epoch, Generation, Incarnation};
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::message::Order;
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::time::UnixMs;
use relais_test_support::wait::eventually;
use std::sync::atomic::{AtomicU64, Ordering};

/// The clock advances by this much each time it is read, in ms.
const TICK_MS: u64 = 25;

/// A node whose disk completes writes on command, and whose dispatcher confirms every report.
struct Node {
    now: AtomicU64,
    reports: AtomicU64,
    persisted_term: Mutex<Vec<DispatcherTerm>>,
    disk: watch::Sender<DispatcherTerm>,
}

impl WorkerContext for Node {
    fn now(&self) -> Mono {
        Mono(self.now.fetch_add(TICK_MS, Ordering::Relaxed))
    }

    fn report(&self, _to: NodeId, report: Report) -> BoxFuture<'static, Option<ReportAnswer>> {
        self.reports.fetch_add(1, Ordering::Relaxed);
        let settled = report.finished.iter().map(|finish| (finish.job, finish.fence)).collect();
        let answer =
            ReportAnswer::Taken { dispatcher_term: report.dispatcher_term, lease_ms: 3_000, settled, stop: Vec::new() };
        async move { Some(answer) }.boxed()
    }

    fn remember(&self, dispatcher_term: DispatcherTerm) -> BoxFuture<'static, ()> {
        self.persisted_term.lock().push(dispatcher_term);
        let mut disk = self.disk.subscribe();
        async move {
            disk.wait_for(|kept| *kept >= dispatcher_term).await.expect("the sender exists");
        }
        .boxed()
    }

    fn keep(&self, _unsettled: &[Finish]) {}

    fn left(&self) {}

    fn is_alone(&self) -> bool {
        false
    }
}

fn dispatcher_term(epoch: u64) -> DispatcherTerm {
    DispatcherTerm { generation: Generation(0), epoch: Epoch(epoch) }
}

fn orders(epoch: u64) -> Orders {
    let start = StartOrder {
        job: JobId(u128::from(epoch)),
        fence: Fence::new(Epoch(epoch), 1),
        kind: "none".to_owned(),
        payload: "null".to_owned(),
        timeout_ms: None,
        on_disconnect: OnDisconnect::Stop,
        slots: 1,
        origin: None,
        traced: None,
        fields: Default::default(),
    };
    Orders {
        dispatcher_term: dispatcher_term(epoch),
        incarnation: Incarnation(1),
        orders: vec![Order::Start(Box::new(start))],
    }
}

fn node() -> Arc<Node> {
    Arc::new(Node {
        now: AtomicU64::new(0),
        reports: AtomicU64::new(0),
        persisted_term: Mutex::default(),
        disk: watch::channel(dispatcher_term(1)).0,
    })
}

fn started(node: Arc<Node>, folder: &std::path::Path) -> WorkerHandle {
    let handle = WorkerHandle::default();
    let parts = WorkerParts {
        core: Worker::new(WorkerConfig::default(), NodeId(1), Incarnation(1), dispatcher_term(1), Vec::new()),
        me: NodeId(1),
        name: "n1".to_owned(),
        executors: Executors::new(Arc::new(|| UnixMs(0))),
        spawner: None,
        output: Output::open(folder.join("output")).expect("a folder"),
        work_dir: folder.join("work"),
        runtime: tokio::runtime::Handle::current(),
        context: node,
    };
    start(parts, &handle, Box::new(()));
    handle.input(Input::Facts(NodeFacts { name: "n1".to_owned(), ..NodeFacts::default() }));
    handle
}

#[test]
fn orders_wait_until_their_term_is_on_disk_but_reports_do_not() {
    let folder = tempfile::tempdir().expect("a folder");
    System::new().block_on(async {
        tokio::time::pause();
        let node = node();
        let handle = started(node.clone(), folder.path());
        let reports = || node.reports.load(Ordering::Relaxed);
        // The first term is learned from a heartbeat, the second one from its first orders.
        handle.input(Input::Heard(dispatcher_term(2), NodeId(2)));
        for epoch in [2, 3] {
            eventually("a lease", || reports() > 0).await;
            let mut ordered = Box::pin(handle.order(orders(epoch)));
            assert!((&mut ordered).now_or_never().is_none());
            let before = reports();
            eventually("reports go on", || reports() > before + 2).await;
            assert!((&mut ordered).now_or_never().is_none(), "accepted before its term was on disk");
            assert_eq!(handle.state().counts.started, epoch - 2);
            node.disk.send_replace(dispatcher_term(epoch));
            assert_eq!(ordered.await, Some(OrdersAnswer::Accepted));
            eventually("it was started", || handle.state().counts.started == epoch - 1).await;
        }
        assert_eq!(*node.persisted_term.lock(), [dispatcher_term(2), dispatcher_term(3)]);
        // Terms that are on disk cause no delay, and lower terms are still refused.
        assert_eq!(handle.order(orders(2)).await, Some(OrdersAnswer::StaleTerm(dispatcher_term(3))));
    });
}

#[test]
fn a_worker_that_finishes_counts_the_attempt_that_it_has_just_been_given() {
    let folder = tempfile::tempdir().expect("a folder");
    System::new().block_on(async {
        tokio::time::pause();
        let node = node();
        let handle = started(node.clone(), folder.path());
        handle.input(Input::Heard(dispatcher_term(1), NodeId(2)));
        eventually("a lease", || node.reports.load(Ordering::Relaxed) > 1).await;
        // The actor shares this thread, so it has not seen the orders yet.
        assert!(handle.order(orders(1)).now_or_never().is_none());
        assert_eq!(handle.state().counts.started, 0);
        handle.finish().await;
        assert_eq!(handle.state().counts.started, 1);
    });
}
