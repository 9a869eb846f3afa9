//! One run of a host's process: its journal, its ledger and its actor.

pub(crate) mod actor;
pub(crate) mod network;

use super::JournalSimulation;
use super::disk::HostDisk;
use super::observer::ObservedLedger;
use actor::{Actor, ActorMessage, ActorView};
use network::RaftLink;
use parking_lot::Mutex;
use relais_core::dispatcher::Rejection;
use relais_journal::SharedLedger;
use relais_journal::{Journal, RaftJournal, Role, StartError, Store};
use relais_protocol::ids::{Incarnation, NodeId, RaftId};
use relais_protocol::record::{Committed, Record};
use relais_protocol::time::Mono;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// One run of a process.
pub(crate) struct Process {
    pub(crate) id: RaftId,
    pub(crate) run: Incarnation,
    pub(crate) journal: Arc<RaftJournal>,
    pub(crate) machine: Arc<ObservedLedger>,
    pub(crate) disk: Arc<HostDisk>,
    pub(crate) view: Mutex<ActorView>,
    alive: Arc<AtomicBool>,
    send_to_actor: mpsc::UnboundedSender<ActorMessage>,
    /// Returns the node whose journal sent the last message, and its time.
    heard: Mutex<Option<(NodeId, Mono)>>,
    simulation: Arc<JournalSimulation>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Process {
    /// Starts on an open store.
    pub(crate) async fn begin(
        simulation: &Arc<JournalSimulation>,
        store: Store,
        id: RaftId,
        run: Incarnation,
        disk: Arc<HostDisk>,
        alive: Arc<AtomicBool>,
    ) -> Result<Arc<Self>, StartError> {
        let (send_to_actor, message) = mpsc::unbounded_channel();
        let sink = send_to_actor.clone();
        let ledger = SharedLedger::new(Box::new(move |_, events| {
            if !events.is_empty() {
                // The actor ends before the journal.
                let _ = sink.send(ActorMessage::Applied(events));
            }
        }));
        let machine = Arc::new(ObservedLedger::new(ledger, simulation.observer.clone(), id, alive.clone()));
        let raft_link = Arc::new(RaftLink { network: simulation.network.clone(), from: id, alive: alive.clone() });
        let journal = Arc::new(RaftJournal::start(store, machine.clone(), raft_link).await?);
        let process = Arc::new(Self {
            id,
            run,
            journal,
            machine,
            disk,
            view: Mutex::default(),
            alive,
            send_to_actor,
            heard: Mutex::default(),
            simulation: simulation.clone(),
            tasks: Mutex::default(),
        });
        let (dispatcher_term, dispatcher) = {
            let ledger = process.machine.ledger.read();
            (ledger.dispatcher_term(), ledger.dispatcher())
        };
        if let Some((node, _)) = dispatcher {
            process.send_to_actor(ActorMessage::Reigned(dispatcher_term, node));
        }
        let seed = simulation.seed_of(id, run);
        let actor = Actor::new(simulation.clone(), process.clone(), seed);
        let tasks =
            [tokio::spawn(actor.run(message)), tokio::spawn(watch_status(process.clone())), watch_hashes(&process)];
        process.tasks.lock().extend(tasks);
        simulation.network.connect(&process);
        Ok(process)
    }

    /// Returns the simulation.
    pub(crate) fn simulation(&self) -> &JournalSimulation {
        &self.simulation
    }

    /// Returns the dispatcher that it hears.
    pub(crate) fn view_hears(&self) -> Option<NodeId> {
        self.view.lock().hears
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Acquire)
    }

    /// Sends a message to the actor.
    pub(crate) fn send_to_actor(&self, message: ActorMessage) {
        let _ = self.send_to_actor.send(message);
    }

    /// Returns whether it believes it is the dispatcher and has started its term.
    pub(crate) fn dispatches(&self) -> bool {
        self.is_alive() && self.view.lock().dispatches
    }

    /// Returns whether its journal believes it leads.
    pub(crate) fn leads(&self) -> bool {
        self.is_alive() && self.journal.status().borrow().role == Role::Leader
    }

    /// Notes a message of another journal.
    pub(crate) fn heard(&self, node: NodeId) {
        *self.heard.lock() = Some((node, Mono(self.simulation.observer.now().0)));
    }

    /// Returns the node whose journal sent the last message, and its time.
    pub(crate) fn last_heard(&self) -> Option<(NodeId, Mono)> {
        *self.heard.lock()
    }

    /// Proposes records, if this process is the dispatcher.
    pub(crate) async fn propose(&self, records: Vec<Record>) -> Result<Committed, Rejection> {
        let (tx, rx) = oneshot::channel();
        self.send_to_actor(ActorMessage::Propose(records, tx));
        rx.await.unwrap_or(Err(Rejection::Unknown))
    }

    /// Ends the process. The disk has already ended, so pending work has no effect.
    pub(crate) async fn end(&self) {
        for task in self.tasks.lock().drain(..) {
            task.abort();
        }
        self.journal.shutdown().await;
    }
}

/// Records every status of the journal, and forwards it to the actor.
async fn watch_status(process: Arc<Process>) {
    let mut status = process.journal.status();
    loop {
        let now = status.borrow_and_update().clone();
        if process.is_alive() {
            process.simulation.observer.status(&now);
        }
        process.send_to_actor(ActorMessage::Journal(now));
        if status.changed().await.is_err() {
            return;
        }
    }
}

fn watch_hashes(process: &Arc<Process>) -> JoinHandle<()> {
    let (simulation, node, alive) = (process.simulation.clone(), process.id.node(), process.alive.clone());
    let mut made = process.journal.checkpoint();
    tokio::spawn(async move {
        while made.changed().await.is_ok() {
            let checkpoint = *made.borrow_and_update();
            if let Some(checkpoint) = checkpoint.filter(|_| alive.load(Ordering::Acquire)) {
                simulation.observer.checkpoint(node, checkpoint);
            }
        }
    })
}
