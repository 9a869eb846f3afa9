//! The network between the hosts. It carries calls of journals and messages of elections. Both can be lost, late,
//! duplicated and reordered, and each direction of a link can be cut by itself.

use super::Process;
use super::actor::{ActorMessage, believes_in_distance};
use crate::rng::Rng;
use bytes::Bytes;
use parking_lot::Mutex;
use relais_journal::{Journal, Link, LinkError};
use relais_protocol::ids::{NodeId, RaftId};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::sleep;

/// How long a caller waits for a missing answer, in ms.
const MISSING_ANSWER_MS: (u64, u64) = (40, 400);

/// The latest arrival of a duplicate, in ms. Another node can lead by then.
const DUPLICATE_DELAY_MAX_MS: u64 = 400;

/// One direction of a link between two hosts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkState {
    /// The number of active cuts.
    pub(crate) cuts: u32,
    /// The percentage of lost messages.
    pub(crate) loss: u64,
    /// The shortest and the longest delay, in ms.
    pub(crate) delay: (u64, u64),
    /// The percentage of duplicated messages.
    pub(crate) twice: u64,
}

const HEALTHY: LinkState = LinkState { cuts: 0, loss: 0, delay: (0, 2), twice: 0 };

/// The network.
pub(crate) struct Network {
    state: Mutex<State>,
}

struct State {
    rng: Rng,
    links: BTreeMap<(NodeId, NodeId), LinkState>,
    processes: BTreeMap<NodeId, Weak<Process>>,
}

enum Delivery {
    Lost,
    Arrives(Duration, Option<Duration>),
}

impl Network {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { state: Mutex::new(State { rng, links: BTreeMap::new(), processes: BTreeMap::new() }) }
    }

    /// Changes a link.
    pub(crate) fn change(&self, from: NodeId, to: NodeId, change: impl FnOnce(&mut LinkState)) {
        change(self.state.lock().links.entry((from, to)).or_insert(HEALTHY));
    }

    /// Returns whether the link is cut.
    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.state.lock().links.get(&(from, to)).is_some_and(|link| link.cuts > 0)
    }

    /// Registers the current process of a host.
    pub(crate) fn connect(&self, process: &Arc<Process>) {
        self.state.lock().processes.insert(process.id.node(), Arc::downgrade(process));
    }

    /// Returns the process of a host, if it is alive.
    pub(crate) fn process(&self, node: NodeId) -> Option<Arc<Process>> {
        let process = self.state.lock().processes.get(&node).and_then(Weak::upgrade);
        process.filter(|process| process.is_alive())
    }

    /// Repairs all links.
    pub(crate) fn heal(&self) {
        self.state.lock().links.clear();
    }

    fn route(&self, from: NodeId, to: NodeId) -> Delivery {
        let mut state = self.state.lock();
        let link = state.links.get(&(from, to)).copied().unwrap_or(HEALTHY);
        if link.cuts > 0 || state.rng.chance(link.loss) {
            return Delivery::Lost;
        }
        let first = state.rng.range(link.delay.0, link.delay.1);
        let second = state.rng.range(link.delay.0, DUPLICATE_DELAY_MAX_MS);
        let twice = state.rng.chance(link.twice);
        Delivery::Arrives(Duration::from_millis(first), twice.then_some(Duration::from_millis(second)))
    }

    fn gives_up(&self) -> Duration {
        Duration::from_millis(self.state.lock().rng.range(MISSING_ANSWER_MS.0, MISSING_ANSWER_MS.1))
    }

    /// Sends a message without waiting for an answer.
    pub(crate) fn send(
        self: &Arc<Self>,
        from: NodeId,
        to: NodeId,
        message: impl Fn() -> ActorMessage + Send + 'static,
    ) {
        let Delivery::Arrives(after, again) = self.route(from, to) else { return };
        let network = self.clone();
        tokio::spawn(async move {
            for after in [Some(after), again].into_iter().flatten() {
                sleep(after).await;
                if let Some(process) = network.process(to) {
                    process.send_to_actor(message());
                }
            }
        });
    }

    /// Delays a client's request or answer. Returns `false` if it is lost.
    pub(crate) async fn passes(&self, from: NodeId, to: NodeId) -> bool {
        if from == to {
            return true;
        }
        match self.route(from, to) {
            Delivery::Lost => false,
            Delivery::Arrives(after, _) => {
                sleep(after).await;
                true
            }
        }
    }
}

/// The link of one journal to all others.
pub(crate) struct RaftLink {
    pub(crate) network: Arc<Network>,
    pub(crate) from: RaftId,
    pub(crate) alive: Arc<AtomicBool>,
}

type Answer = Result<Bytes, LinkError>;

impl Link for RaftLink {
    fn is_far(&self) -> bool {
        believes_in_distance(self.from.node())
    }

    fn call(&self, to: RaftId, request: Bytes) -> Pin<Box<dyn Future<Output = Answer> + Send>> {
        let (network, from, alive) = (self.network.clone(), self.from, self.alive.clone());
        Box::pin(async move {
            let dead = || LinkError("this process is dead".to_owned());
            if !alive.load(Ordering::Acquire) {
                sleep(Duration::from_millis(1)).await;
                return Err(dead());
            }
            let answer = call(&network, from, to, request).await;
            if alive.load(Ordering::Acquire) { answer } else { Err(dead()) }
        })
    }
}

async fn call(network: &Arc<Network>, from: RaftId, to: RaftId, request: Bytes) -> Answer {
    let lost = async |what: &str| {
        sleep(network.gives_up()).await;
        Err(LinkError(what.to_owned()))
    };
    let Delivery::Arrives(after, again) = network.route(from.node(), to.node()) else { return lost("lost").await };
    if let Some(again) = again {
        let (network, request) = (network.clone(), request.clone());
        tokio::spawn(async move {
            sleep(again).await;
            if let Some(process) = network.process(to.node()) {
                process.journal.handle_rpc(from, request).await;
            }
        });
    }
    sleep(after).await;
    let Some(process) = network.process(to.node()) else {
        sleep(Duration::from_millis(1)).await;
        return Err(LinkError("no such node".to_owned()));
    };
    process.heard(from.node());
    let answer = process.journal.handle_rpc(from, request).await;
    if !process.is_alive() {
        return lost("it died").await;
    }
    drop(process);
    match network.route(to.node(), from.node()) {
        Delivery::Lost => lost("the answer is lost").await,
        Delivery::Arrives(after, _) => {
            sleep(after).await;
            Ok(answer)
        }
    }
}
