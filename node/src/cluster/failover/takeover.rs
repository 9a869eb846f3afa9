//! Takeover in a pair: feeds [`TakeoverRule`] ten times a second and carries out its decisions. It connects to the
//! tie-break address, runs the fence command, and forks the journal.

use crate::base::election::ElectionView;
use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::cluster::voters::Voters;
use relais_core::election::Cause;
use relais_core::takeover::{Effect, JournalProgress, TakeoverConfig, TakeoverRule, TakeoverSettings};
use relais_journal::Journal;
use relais_protocol::cluster::settings::TakeoverPolicy;
use relais_protocol::ids::NodeId;
use relais_protocol::time::Mono;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::timeout;

/// Takes over when the other node of a pair is lost.
pub(crate) struct PairTakeover {
    node: Arc<Node>,
    replica: Arc<Replica>,
    voters: Arc<Voters>,
}

impl PairTakeover {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, replica: Arc<Replica>, voters: Arc<Voters>) -> Arc<Self> {
        Arc::new(Self { node, replica, voters })
    }
}

/// Interval between ticks of the rule.
const INTERVAL: Duration = Duration::from_millis(100);
/// Time for the tie-break address to accept a connection.
const TIEBREAK_LIMIT: Duration = Duration::from_secs(2);
/// Time for the fence command to end.
const FENCE_LIMIT: Duration = Duration::from_secs(30);

/// The result of an effect of the rule.
enum ActionResult {
    Checked(Result<(), String>),
    Failed(String),
}

/// Checks whether the tie-break address accepts a connection.
async fn tie_break(address: &str) -> Result<(), String> {
    match timeout(TIEBREAK_LIMIT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(format!("the tie-break address {address} can't be reached ({error})")),
        Err(_) => Err(format!(
            "the tie-break address {address} did not accept a connection within {} s",
            TIEBREAK_LIMIT.as_secs()
        )),
    }
}

/// Runs the fence command with the shell. It succeeds with exit code 0. `RELAIS_PEER` has the peer's name.
async fn fence(line: &str, peer: &str) -> Result<(), String> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]).env("RELAIS_PEER", peer).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    match timeout(FENCE_LIMIT, command.status()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("the fence command `{line}` failed with {status}")),
        Ok(Err(error)) => Err(format!("the fence command `{line}` can't be run ({error})")),
        Err(_) => {
            Err(format!("the fence command `{line}` did not finish within {} s and was killed", FENCE_LIMIT.as_secs()))
        }
    }
}

impl PairTakeover {
    /// Watches the other node of a pair, and takes over when the rule decides so.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut rule = TakeoverRule::new(TakeoverConfig::default(), self.node.id, self.node.clock.mono());
        let mut last_heartbeat_at = Mono(0);
        let (sender, mut receiver) = unbounded_channel();
        let may_take_over =
            |view: &ElectionView| !view.is_non_voter() && (view.voters.len() == 2 || view.dispatcher.is_none());
        loop {
            let result = tokio::select! {
                result = receiver.recv() => result,
                () = self.node.next_check_if(INTERVAL, may_take_over) => None,
            };
            let now = self.node.clock.mono();
            self.update_rule(&mut rule, now, &mut last_heartbeat_at);
            let effect = match result {
                Some(ActionResult::Checked(answer)) => rule.checked(now, answer),
                Some(ActionResult::Failed(why)) => {
                    rule.failed(now, why);
                    None
                }
                None => rule.tick(now),
            };
            if let Some(effect) = effect {
                self.node.runtime.spawn(self.clone().perform(effect, sender.clone()));
            }
            self.log_wait_reason(&rule, now);
        }
    }

    fn update_rule(&self, rule: &mut TakeoverRule, now: Mono, last_heartbeat_at: &mut Mono) {
        let Some(journal) = self.node.journal() else { return };
        let status = journal.status().borrow().clone();
        let (takeover_settings, has_witness) = {
            let ledger = self.node.ledger.read();
            let settings = ledger.settings();
            let takeover_settings =
                TakeoverSettings { takeover: settings.takeover.clone(), after_ms: settings.takeover_after_ms };
            let witness = |node: NodeId| ledger.node(node).is_some_and(|row| row.facts.witness);
            (takeover_settings, status.voters.iter().any(|raft| witness(raft.node())))
        };
        rule.terms(takeover_settings);
        let progress = JournalProgress {
            // A new journal that catches up passes through old memberships. It must not take over by its predecessor's vote.
            voters: status.voting_nodes(),
            is_joint: status.is_joint,
            leads: self.node.election.view().is_dispatcher,
            generation: status.history.unwrap_or_default(),
            has_witness,
        };
        rule.journal(now, progress);
        rule.stopping(self.voters.is_removing_voter.load(Ordering::Acquire));
        let mut latest = *last_heartbeat_at;
        for (at, heartbeat) in self.node.election.heartbeats().into_values().filter(|(at, _)| *at > *last_heartbeat_at)
        {
            rule.heartbeat(at, &heartbeat);
            latest = latest.max(at);
        }
        *last_heartbeat_at = latest;
    }

    fn log_wait_reason(&self, rule: &TakeoverRule, now: Mono) {
        let dispatched = self.node.election.view().dispatcher.is_some();
        let wait = rule.waits(now).filter(|_| !dispatched);
        let reason = wait.map(|wait| {
            let peer = self.node.name_of(wait.peer());
            wait.message(&peer).to_string()
        });
        if self.replica.history.set_takeover_wait(reason.clone())
            && let Some(reason) = reason
        {
            tracing::warn!(why = reason, "no dispatcher");
        }
    }

    async fn perform(self: Arc<Self>, effect: Effect, sender: UnboundedSender<ActionResult>) {
        let result = match effect {
            Effect::Check(peer, TakeoverPolicy::TieBreak(address)) => {
                tracing::warn!(%peer, address, "connecting to the tie-break address");
                ActionResult::Checked(tie_break(&address).await)
            }
            Effect::Check(peer, TakeoverPolicy::Fence(command)) => {
                tracing::warn!(%peer, command, "running the fence command");
                ActionResult::Checked(fence(&command, &self.node.name_of(peer)).await)
            }
            Effect::Check(..) => ActionResult::Checked(Ok(())),
            Effect::TakeOver { peer, generation, silent_since } => {
                tracing::warn!(%peer, %generation, "taking over; from now on, acknowledged jobs are stored on only one disk");
                match self.replica.fork(generation, Cause::Takeover, silent_since).await {
                    Ok(()) => return,
                    Err(why) => ActionResult::Failed(why),
                }
            }
        };
        // The receiver exists as long as the process.
        let _ = sender.send(result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_fence_command_succeeds_with_exit_code_0() {
        assert_eq!(fence("test \"$RELAIS_PEER\" = n2", "n2").await, Ok(()));
        assert!(fence("exit 3", "n2").await.is_err_and(|why| why.contains("exit 3") && why.contains('3')));
    }

    #[tokio::test]
    async fn the_tie_break_succeeds_if_the_address_accepts_a_connection() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert_eq!(tie_break(&address).await, Ok(()));
        // Nobody can listen at an address that another socket has.
        let silent = tokio::net::TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = silent.local_addr().unwrap().to_string();
        assert!(tie_break(&address).await.is_err_and(|why| why.contains(&address)));
    }
}
