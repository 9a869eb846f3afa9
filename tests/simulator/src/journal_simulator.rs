//! Simulates 3 to 5 hosts with the real journal: openraft, the store and the ledger, in one runtime with a simulated
//! clock, over faulty links and disks.
//!
//! The cores of the election, the dispatcher and the voters are real, too. The code that connects them is here. No jobs
//! run; see [`simulator`](crate::simulator) for that.
//!
//! ```text
//!   clients ─► actor (dispatcher, election) ─► RaftJournal ─► openraft ─► log, ledger (store) ─► host's disk
//!                  ▲        │                      ▲                          writers in line     │ sync, power
//!                  └ network ┘ heartbeats, votes   └── network: appends, votes, snapshots         ▼
//!                                                                                      faults, by the seed
//! ```
//!
//! **Clock.** The clock advances only when every task waits for it. A separate thread would fall behind, so the writers
//! of the store are tasks here, paced by the simulated clock. Opening, loading and reading snapshots use
//! `spawn_blocking`, for which tokio holds the clock.
//!
//! **Reproduction.** Equal seeds give equal plans, not equal runs: openraft draws random numbers of its own, `select!`
//! starts at a random branch, and the store has threads. So the checks are properties that hold in every run. To
//! reproduce a violation, run its seed several times.
//!
//! **Properties.** Besides the shared checkers: votes that are kept, one final entry per index, linearizable reads, and
//! stores that open after every crash and fail only when told to.

mod clients;
mod disk;
mod faults;
mod final_checks;
mod host;
mod leaders;
mod observer;
mod plan;
mod process;
mod sweep;
mod voters;

pub use observer::Counts;
pub use sweep::{Report, SweepReport, one_seed, sweep};

use crate::rng::{Rng, mix};
use disk::End;
use host::Host;
use observer::Observer;
use parking_lot::Mutex;
use plan::Plan;
use process::network::Network;
use relais_checkers::Violation;
use relais_checkers::history::History;
use relais_core::voters::Reconciler;
use relais_journal::Journal;
use relais_protocol::ids::{ClusterId, Incarnation, NodeId, RaftId};
use relais_protocol::record::Record;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time limit for a cluster without faults to be complete.
const COMPLETE_LIMIT: Duration = Duration::from_secs(20);
/// How long clients continue after the last fault.
const LOAD_AFTER_FAULTS: Duration = Duration::from_millis(500);

/// The observations of a run.
type Observations = (History, Counts, Vec<Violation>);

/// The state of one run.
struct JournalSimulation {
    seed: u64,
    plan: Plan,
    observer: Arc<Observer>,
    network: Arc<Network>,
    hosts: Vec<Host>,
    /// Serves whichever node is the dispatcher.
    reconciler: Mutex<Reconciler>,
    /// Held while a journal is lost or released, since losing two at once would exceed what the cluster promises to survive.
    damage: tokio::sync::Mutex<()>,
    closing: AtomicBool,
}

impl JournalSimulation {
    /// Runs a seed in a runtime whose clock is paused.
    async fn run(seed: u64, home: &Path, with_trace: bool) -> (Arc<Observer>, Observations) {
        let mut rng = Rng::new(seed);
        let plan = Plan::new(&mut rng.split());
        let observer = Arc::new(Observer::new(with_trace));
        let hosts = (1..=plan.hosts).map(|n| Host::new(NodeId(n), home.join(n.to_string())));
        let hosts = match hosts.collect::<std::io::Result<Vec<_>>>() {
            Ok(hosts) => hosts,
            Err(error) => {
                observer.report_violation("the-trial-itself", error.to_string());
                let seen = observer.take();
                return (observer, seen);
            }
        };
        let simulation = Arc::new(Self {
            seed,
            reconciler: Mutex::default(),
            plan,
            observer,
            network: Arc::new(Network::new(rng.split())),
            hosts,
            damage: tokio::sync::Mutex::default(),
            closing: AtomicBool::new(false),
        });
        let reconciler = tokio::spawn(voters::reconcile_voters(simulation.clone()));
        if timeout(COMPLETE_LIMIT, simulation.start_cluster()).await.is_err() {
            simulation.observer.report_violation("progress", "the cluster did not become whole".to_owned());
        } else {
            simulation.inject_faults(&mut rng).await;
            final_checks::recover(&simulation, &mut rng).await;
        }
        reconciler.abort();
        final_checks::write_finals(&simulation);
        for host in &simulation.hosts {
            host.end(&simulation, End::Killed).await;
        }
        (simulation.observer.clone(), simulation.observer.take())
    }

    /// Bootstraps the cluster and waits until it is as planned.
    async fn start_cluster(self: &Arc<Self>) {
        for host in &self.hosts {
            host.start(self).await;
        }
        if let Some(first) = self.host(NodeId(1)).process()
            && let Err(error) = first.journal.bootstrap().await
        {
            self.observer.report_violation("the-trial-itself", format!("the journal is not founded: {error}"));
        }
        let mut founded = false;
        while !founded || !final_checks::voters_are_as_wanted(self) {
            sleep(Duration::from_millis(20)).await;
            if let Some(process) = self.dispatcher().and_then(|node| self.host(node).process()).filter(|_| !founded) {
                let found = Record::Bootstrap { cluster: ClusterId(self.seed.into()), name: "n1".to_owned() };
                founded = process.propose(vec![found]).await.is_ok();
            }
        }
    }

    /// Runs clients and faults, and ends all faults.
    async fn inject_faults(self: &Arc<Self>, rng: &mut Rng) {
        let mut clients = vec![tokio::spawn(clients::reader(self.clone(), rng.split()))];
        for number in 0..self.plan.clients {
            clients.push(tokio::spawn(clients::run_client(self.clone(), number, rng.split())));
        }
        let faults = self.plan.faults.clone().into_iter().map(|plan| tokio::spawn(faults::inject(self.clone(), plan)));
        for fault in faults.collect::<Vec<_>>() {
            if let Err(error) = fault.await {
                self.observer.report_violation("the-trial-itself", error.to_string());
            }
        }
        self.network.heal();
        for host in &self.hosts {
            host.start(self).await;
        }
        sleep(LOAD_AFTER_FAULTS).await;
        self.closing.store(true, Ordering::Release);
        for client in clients {
            if let Err(error) = client.await {
                self.observer.report_violation("the-trial-itself", error.to_string());
            }
        }
    }

    fn host(&self, node: NodeId) -> &Host {
        &self.hosts[node.0 as usize - 1]
    }

    /// Returns the node that believes it is the dispatcher. If there are several, the one with the latest term.
    fn dispatcher(&self) -> Option<NodeId> {
        let processes = self.hosts.iter().filter_map(Host::process).filter(|process| process.dispatches());
        processes.max_by_key(|process| process.machine.ledger.read().dispatcher_term()).map(|process| process.id.node())
    }

    fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Returns a seed for one run of a process.
    fn seed_of(&self, id: RaftId, run: Incarnation) -> u64 {
        mix(mix(self.seed ^ id.0.rotate_left(17)) ^ run.0)
    }
}
