//! The election: heartbeats, and the choice of the dispatcher. They have their own thread, so that neither a slow disk
//! nor a busy core delays them. The rules are in [`relais_core::election`]; this module has the handle of the thread.
//!
//! The thread sends the heartbeats of a dispatcher only while the dispatcher actor and the journal make progress: a
//! process with a hanging disk must not look alive.

mod view;

pub(crate) use view::{Changes, ElectionView};

use parking_lot::{Mutex, RwLock};
use relais_core::election::{Cause, Input, JournalView};
use relais_host::clock::Clock;
use relais_journal::{JournalStatus, Role};
use relais_protocol::ids::{DispatcherTerm, Incarnation, NodeId};
use relais_protocol::message::{Heartbeat, LogPosition, PreVoteReply, PreVoteRequest};
use relais_protocol::time::Mono;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::{oneshot, watch};

/// The bits of `journal_heard` that hold the time.
pub(crate) const JOURNAL_HEARD_MS: u64 = (1 << 40) - 1;

/// An input of the election thread.
pub(crate) enum Message {
    Input(Input),
    /// The thread reads the new status itself: one in this queue could be older than what it has read since.
    JournalChanged,
    PreVote(PreVoteRequest, oneshot::Sender<PreVoteReply>),
    Leave,
}

/// The handle of the election thread, with the latest view of the election. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ElectionHandle {
    pub(crate) me: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) clock: Clock,
    pub(crate) send: Sender<Message>,
    pub(crate) inputs: Arc<Mutex<Option<Receiver<Message>>>>,
    pub(crate) view: Arc<RwLock<Arc<ElectionView>>>,
    pub(crate) dispatcher: watch::Sender<(Option<NodeId>, DispatcherTerm)>,
    /// The current term, while this node is the dispatcher.
    pub(crate) own_term: watch::Sender<Option<DispatcherTerm>>,
    /// Notified after the view has got another dispatcher or other voters.
    pub(crate) roles_changed: watch::Sender<()>,
    /// Inputs that the thread has not handled yet.
    pub(crate) depth: Arc<AtomicUsize>,
    /// When the thread was last active, in ms.
    pub(crate) last_active_ms: Arc<AtomicU64>,
    /// The last heartbeat of each node, and when it came.
    pub(crate) heartbeats: Arc<Mutex<BTreeMap<NodeId, (Mono, Heartbeat)>>>,
    /// The node that last sent a message to the local journal, and when: the node id above 40 bits of ms.
    pub(crate) journal_heard: Arc<AtomicU64>,
}

impl ElectionHandle {
    /// Creates the handle. The thread has not started yet.
    #[must_use]
    pub(crate) fn new(me: NodeId, incarnation: Incarnation, clock: Clock) -> Self {
        let (send, inputs) = channel();
        let (dispatcher, _) = watch::channel((None, DispatcherTerm::default()));
        Self {
            me,
            incarnation,
            clock,
            send,
            inputs: Arc::new(Mutex::new(Some(inputs))),
            view: Arc::default(),
            dispatcher,
            own_term: watch::Sender::default(),
            roles_changed: watch::Sender::default(),
            depth: Arc::default(),
            last_active_ms: Arc::default(),
            heartbeats: Arc::default(),
            journal_heard: Arc::default(),
        }
    }

    /// The inputs of the election thread. Returns `None` if it was started already.
    pub(crate) fn take_inputs(&self) -> Option<Receiver<Message>> {
        self.inputs.lock().take()
    }

    /// Returns the latest view of the election.
    #[must_use]
    pub(crate) fn view(&self) -> Arc<ElectionView> {
        self.view.read().clone()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut ElectionView)) {
        change(Arc::make_mut(&mut self.view.write()));
    }

    /// Subscribes to changes of the dispatcher.
    #[must_use]
    pub(crate) fn changed(&self) -> Changes {
        Changes::new(self.dispatcher.subscribe())
    }

    /// Records that the local ledger is current now.
    pub(crate) fn note_fresh(&self) {
        self.change(|view| view.fresh_at = self.clock.mono());
    }

    /// Records that the local journal got a message from `node`.
    pub(crate) fn journal_heard(&self, node: NodeId) {
        let at = self.clock.mono().0 & JOURNAL_HEARD_MS;
        self.journal_heard.store(u64::from(node.0) << 40 | at, Ordering::Relaxed);
    }

    /// The last heartbeat of each node, and when it came.
    #[must_use]
    pub(crate) fn heartbeats(&self) -> BTreeMap<NodeId, (Mono, Heartbeat)> {
        self.heartbeats.lock().clone()
    }

    /// Handles a heartbeat of another node.
    pub(crate) fn heartbeat(&self, heartbeat: Heartbeat) {
        self.heartbeats.lock().insert(heartbeat.from, (self.clock.mono(), heartbeat.clone()));
        self.input(Input::Heartbeat(heartbeat));
    }

    /// Reports proof that the process of a node has ended.
    pub(crate) fn gone(&self, node: NodeId) {
        self.input(Input::Gone(node));
    }

    /// Reports that a `Promote` record was applied.
    pub(crate) fn promoted(&self, dispatcher_term: DispatcherTerm, node: NodeId, incarnation: Incarnation) {
        let ours = node == self.me && incarnation == self.incarnation;
        self.input(Input::Promoted { dispatcher_term, node, ours });
    }

    /// Reports that the `Promote` record of this node was not committed.
    pub(crate) fn promote_failed(&self) {
        self.input(Input::PromoteFailed);
    }

    /// Reports that the dispatcher actor died. Its term is over, and a new one may begin here.
    pub(crate) fn dispatcher_died(&self) {
        self.input(Input::DispatcherDied);
    }

    /// Reports that the journal was forked, so that this node has to begin the first term.
    pub(crate) fn forked(&self, cause: Cause, suspected_at: Mono) {
        self.input(Input::Forked { cause, suspected_at });
    }

    /// Sets whether this node can be the dispatcher.
    pub(crate) fn set_ready(&self, ready: bool) {
        self.input(Input::Ready(ready));
    }

    /// Starts an election, because the dispatcher hands over to this node.
    pub(crate) fn start_election(&self) {
        self.input(Input::StartElection);
    }

    /// Tells the other nodes that this node leaves.
    pub(crate) fn goodbye(&self) {
        self.send_message(Message::Leave);
    }

    /// Reports a change of the journal, except of its log position: the thread reads that before each decision.
    pub(crate) fn journal_changed(&self) {
        self.send_message(Message::JournalChanged);
    }

    /// Answers a candidate's pre-vote request.
    pub(crate) async fn pre_vote(&self, pre_vote: PreVoteRequest) -> Option<PreVoteReply> {
        let (tx, rx) = oneshot::channel();
        self.send_message(Message::PreVote(pre_vote, tx));
        rx.await.ok()
    }

    /// The number of inputs that the thread has not handled yet.
    #[must_use]
    pub(crate) fn depth(&self) -> usize {
        self.depth.load(Ordering::Relaxed)
    }

    /// When the thread was last active.
    #[must_use]
    pub(crate) fn last_active_at(&self) -> Mono {
        Mono(self.last_active_ms.load(Ordering::Relaxed))
    }

    /// Sends an input to the thread.
    pub(crate) fn input(&self, input: Input) {
        self.send_message(Message::Input(input));
    }

    fn send_message(&self, message: Message) {
        self.depth.fetch_add(1, Ordering::Relaxed);
        // The thread ends only with the process.
        let _ = self.send.send(message);
    }
}

/// Returns the part of the journal's status that the election needs.
pub(crate) fn journal_view(status: &JournalStatus) -> JournalView {
    JournalView {
        leads: status.role == Role::Leader,
        term: status.term,
        last_log: last_log(status),
        voters: status.voting_nodes(),
        sets: status.voting_sets(),
        id: status.id,
        journals: status.voters.clone(),
        history: status.history.unwrap_or_default(),
    }
}

pub(crate) fn last_log(status: &JournalStatus) -> LogPosition {
    status.last_log.map(Into::into).unwrap_or_default()
}
