//! Voters whose journal was lost: their node is up, but with a new journal that has no vote. Once the other voters
//! can't form a majority, waiting does not help, and the operator has to run `relais cluster recover`.

use crate::base::gossip::Gossip;
use crate::base::membership::MemberState;
use crate::base::node::Node;
use parking_lot::Mutex;
use relais_journal::Journal;
use relais_protocol::ids::RaftId;
use relais_protocol::time::Mono;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A node that has no connection for this long after its start can't reach the cluster, in ms.
const CONNECT_MS: u64 = 4_000;

/// Finds voters whose journal was lost.
pub(crate) struct LostJournals {
    node: Arc<Node>,
    gossip: Arc<Gossip>,
    /// The newest damaged journal that was moved aside in the data directory.
    damaged_journal: Option<PathBuf>,
    /// The reason that was logged last.
    logged: Mutex<Option<String>>,
}

impl LostJournals {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, gossip: Arc<Gossip>, damaged_journal: Option<PathBuf>) -> Arc<Self> {
        Arc::new(Self { node, gossip, damaged_journal, logged: Mutex::default() })
    }

    /// Voters whose node is up with another, later journal.
    pub(crate) fn voters(&self) -> Vec<RaftId> {
        let Some(journal) = self.node.journal() else { return Vec::new() };
        let voters = journal.status().borrow().voters.clone();
        let members = self.gossip.members();
        let is_lost = |voter: &&RaftId| {
            let member = members.iter().find(|m| m.node == voter.node() && m.state != MemberState::Down);
            let journal = member.and_then(|m| m.status.as_ref()).map_or(0, |status| status.journal);
            journal > voter.journal()
        };
        voters.iter().filter(is_lost).copied().collect()
    }

    /// Names of the nodes whose votes are lost for good; empty while the others can form a majority.
    fn lost_for_good(&self) -> Vec<String> {
        let Some(journal) = self.node.journal() else { return Vec::new() };
        let status = journal.status().borrow().clone();
        // A journal that catches up passes through old memberships, whose journals have long been replaced.
        if !status.voters.contains(&status.id) && !status.learners.contains(&status.id) {
            return Vec::new();
        }

        let lost = self.voters();
        let voters = status.voters.len();
        if lost.is_empty() || (voters - lost.len().min(voters)) * 2 > voters {
            return Vec::new();
        }
        let name = |raft: &RaftId| self.node.name_of(raft.node());
        let mut names: Vec<String> = lost.iter().map(name).collect();
        names.sort();
        names
    }

    /// Explains why there can't be a majority again, and which command helps.
    pub(crate) fn why_no_majority(&self) -> Option<String> {
        let lost = self.lost_for_good();
        if lost.is_empty() {
            return None;
        }
        let url = self.node.facts.read().http.clone();
        let at = url.strip_prefix("http://").unwrap_or(&url);
        Some(format!(
            "the journals of {} are lost (they were damaged and moved aside), so the cluster has no majority. If you \
             continue without them, acknowledged jobs may be lost. To continue anyway, run `RELAIS_ADDR={at} relais \
             cluster recover --lost {}`",
            lost.join(" and "),
            lost.join(",")
        ))
    }

    /// Explains why the journal here is empty, and how it gets its entries.
    pub(crate) fn why_no_journal(&self) -> String {
        let others: Vec<String> = self.node.addresses.read().others().map(|other| other.name.clone()).collect();
        match &self.damaged_journal {
            Some(damaged) if self.node.election.view().dispatcher.is_none() => {
                damaged_journal_message(damaged, self.node.folders.path(), &others)
            }
            _ => self.why_unconnected().unwrap_or_else(|| self.why_it_waits().to_owned()),
        }
    }

    fn why_it_waits(&self) -> &'static str {
        if self.node.is_worker_only {
            return "this worker-only node has not heard from a dispatcher yet; run `relais cluster status` on a voter";
        }
        "this node has no journal yet, and is waiting for the dispatcher to add it"
    }

    /// Explains that no other node answers, if that has lasted for a while.
    fn why_unconnected(&self) -> Option<String> {
        let is_connected = self.node.transport().is_none_or(|net| !net.connected().is_empty());
        let addresses = self.node.addresses.read();
        if is_connected || !addresses.has_others() || self.node.clock.mono() < Mono(CONNECT_MS) {
            return None;
        }
        let others: Vec<String> =
            addresses.others().map(|other| format!("`{}` at {}", other.name, other.text())).collect();
        Some(format!(
            "this node can't connect to the cluster: no response from {}; check that those nodes are running, that this \
             machine can reach the addresses they advertise, and that no firewall blocks UDP",
            others.join(", ")
        ))
    }

    /// Explains why this node can't get a journal: its own was moved aside, and it knows no other node.
    fn why_alone(&self) -> Option<String> {
        let is_alone = self.damaged_journal.is_some()
            && self.node.election.view().voters.is_empty()
            && !self.node.addresses.read().has_others();
        is_alone.then(|| self.why_no_journal())
    }

    /// Logs why no dispatcher can be elected, once for each reason.
    pub(crate) fn log(&self) {
        let has_dispatcher = self.node.election.view().dispatcher.is_some();
        let is_new = || self.node.election.view().voters.is_empty();
        let unconnected = || is_new().then(|| self.why_unconnected()).flatten();
        let reason = || self.why_no_majority().or_else(|| self.why_alone()).or_else(unconnected);
        let reason = if has_dispatcher { None } else { reason() };
        let mut logged = self.logged.lock();
        if *logged != reason {
            if let Some(reason) = &reason {
                tracing::error!(reason, "no dispatcher can be elected");
            }
            *logged = reason;
        }
    }
}

/// The message for a node whose journal was moved aside and that has not got another one from a dispatcher. `others`
/// are the nodes that it knows.
fn damaged_journal_message(damaged: &Path, data_dir: &Path, others: &[String]) -> String {
    let folder = damaged.strip_prefix(data_dir).unwrap_or(damaged).display();
    let recover = format!("stop this node and run `relais cluster recover --data-dir {}", data_dir.display());
    let cause = format!("this node's journal was damaged and has been moved to `{folder}` in its data directory");
    if others.is_empty() {
        return format!(
            "{cause}; no other node is known to have a copy, so {recover}`. That command recovers any entries that are still \
             readable. If there are none, the node starts with an empty journal"
        );
    }
    format!(
        "{cause}; the node needs a copy from the dispatcher, but the cluster has no dispatcher. Start {}. If those nodes are \
         permanently lost, {recover} --lost {}`",
        others.join(" and "),
        others.join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_names_the_damaged_journal_and_the_command() {
        let message = |others: &[&str]| {
            let others: Vec<String> = others.iter().map(|name| (*name).to_owned()).collect();
            damaged_journal_message(Path::new("/data/journal/current.damaged-2"), Path::new("/data"), &others)
        };
        let alone = message(&[]);
        assert!(alone.contains("`journal/current.damaged-2`") && alone.contains("no other node is known"), "{alone}");
        assert!(alone.contains("`relais cluster recover --data-dir /data`"), "{alone}");
        let others = message(&["n2", "n3"]);
        assert!(others.contains("Start n2 and n3") && others.contains("--data-dir /data --lost n2,n3`"), "{others}");
    }
}
