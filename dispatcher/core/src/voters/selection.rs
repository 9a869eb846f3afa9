//! Selects the members of the journal, and the voters among them.

use relais_protocol::ids::{NodeId, RaftId};
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};

/// The number of non-voters that replicate the journal: so many voters may fail one soon after the other.
const STANDBYS: usize = 2;
/// The numbers of voters that a cluster may have.
const SIZES: [usize; 5] = [7, 5, 3, 2, 1];

/// A node that can be a member of the journal.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    /// Its present journal.
    pub(crate) raft: RaftId,
    /// Its failure domain, or its machine.
    pub(crate) domain: String,
    /// Whether it is a witness.
    pub(crate) witness: bool,
    /// Whether it is up and can be reached.
    pub(crate) up: bool,
    /// How long it has been down, in ms.
    pub(crate) gone_ms: u64,
}

/// The present members of the journal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    /// Journals that vote.
    pub(crate) voters: BTreeSet<RaftId>,
    /// Journals that receive entries without a vote.
    pub(crate) learners: BTreeSet<RaftId>,
}

/// The changes to make, one after the other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    /// The journal to add as a learner.
    pub(crate) add_learner: Option<RaftId>,
    /// The journals that should vote.
    pub(crate) voters: BTreeSet<RaftId>,
    /// The learner to remove, because its journal does not exist any more or is not needed.
    pub(crate) remove_learner: Option<RaftId>,
}

/// The settings for the voters.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The setting `voters`.
    pub voters: usize,
    /// The setting `replace_after`, in ms.
    pub replace_after_ms: u64,
}

/// Since when nodes have been down, and since when a change of voters has been unfinished, by this dispatcher's clock.
#[derive(Debug, Default)]
pub(crate) struct Absences {
    gone: BTreeMap<NodeId, Mono>,
    unfinished_since: Option<Mono>,
}

impl Absences {
    /// Records whether `node` is up. Returns how long it has been down, in ms.
    pub(crate) fn record(&mut self, now: Mono, node: NodeId, up: bool) -> u64 {
        if up {
            self.gone.remove(&node);
            return 0;
        }
        now.since(*self.gone.entry(node).or_insert(now))
    }

    /// Returns how long a change has been unfinished, in ms.
    pub(crate) fn unfinished_ms(&mut self, now: Mono) -> u64 {
        now.since(*self.unfinished_since.get_or_insert(now))
    }

    /// Records that no change is unfinished.
    pub(crate) fn change_finished(&mut self) {
        self.unfinished_since = None;
    }
}

/// The priority of a node in the selection. The lowest value is chosen first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// It leads the journal. To remove it would cost a failover.
    Leader,
    /// It is a voter, and up.
    Voter,
    /// It is a voter, and has not been down for long.
    AbsentVoter,
    /// It is not a voter, but up.
    NonVoter,
    /// It is a voter, but the node or its journal is gone for good.
    LostVoter,
}

/// A candidate with its priority.
#[derive(Clone)]
struct RankedCandidate<'a> {
    raft: RaftId,
    priority: Priority,
    witness: bool,
    domain: &'a str,
    /// Whether it would have to be added to the journal first.
    is_new: bool,
}

/// Selects the members. `me` is the journal that leads.
pub(crate) fn select(me: RaftId, members: &Members, nodes: &[Candidate], rules: Rules) -> Selection {
    // Its node has a later journal, or is being removed from the cluster.
    let is_old =
        |raft: &RaftId| nodes.iter().find(|node| node.raft.node() == raft.node()).is_none_or(|node| node.raft != *raft);
    let following = |node: &Candidate| members.learners.contains(&node.raft);
    let voting = rank_voters(me, members, nodes, rules);
    let up = rank_others(me, nodes, |node| node.up && following(node), false);
    let ranked: Vec<RankedCandidate<'_>> = voting.iter().cloned().chain(up).collect();
    let size_now = size(&ranked, members.voters.len(), rules.voters);
    // A learner that is down for a short time remains a member, too.
    let stays = rank_others(me, nodes, |node| following(node) && node.gone_ms <= rules.replace_after_ms, false);
    let known = |raft: &RaftId| members.voters.contains(raft) || members.learners.contains(raft);
    let new = rank_others(me, nodes, |node| node.up && !known(&node.raft), true);
    let all: Vec<RankedCandidate<'_>> = voting.into_iter().chain(stays).chain(new).collect();
    let kept = size(&all, members.voters.len(), rules.voters) + STANDBYS;
    let kept = choose(all, kept);
    let is_spare = |raft: &RaftId| !kept.contains(raft) && nodes.iter().any(|node| node.raft == *raft && node.up);

    let mut voters = choose(ranked.clone(), size_now);
    if voters == members.voters
        && let Some((older, stand_in)) = vote_to_give_back(&ranked)
    {
        voters.remove(&stand_in);
        voters.insert(older);
    }
    Selection {
        add_learner: kept.iter().copied().find(|raft| !known(raft)),
        voters,
        remove_learner: members.learners.iter().copied().find(|raft| is_old(raft) || is_spare(raft)),
    }
}

/// Returns a non-voter, and the voter that has joined after it and must give way to it.
///
/// The machines that join last are usually the first to go, so the votes must not drift to them with each patch night. The order
/// of joining needs no memory of who has replaced whom, which a failover would lose.
fn vote_to_give_back(ranked: &[RankedCandidate<'_>]) -> Option<(RaftId, RaftId)> {
    let (mut others, voters): (Vec<_>, Vec<_>) = ranked.iter().partition(|one| one.priority == Priority::NonVoter);
    // This change can wait, so a cluster that has no voter to spare does not risk it.
    if voters.len() < 3 || voters.iter().any(|voter| voter.priority > Priority::Voter) {
        return None;
    }

    let is_as_safe = |older: &RankedCandidate<'_>, stand_in: &RankedCandidate<'_>| {
        let staying = || voters.iter().filter(|voter| voter.raft != stand_in.raft);
        let in_domain = |domain: &str| staying().filter(|voter| voter.domain == domain).count();
        let witnesses = staying().filter(|voter| voter.witness).count() + usize::from(older.witness);
        in_domain(older.domain) <= in_domain(stand_in.domain) && witnesses <= voters.len() / 2
    };

    others.sort_by_key(|other| other.raft.node());
    others.into_iter().find_map(|older| {
        let younger =
            voters.iter().filter(|voter| voter.priority == Priority::Voter && voter.raft.node() > older.raft.node());
        let stand_in = younger.filter(|voter| is_as_safe(older, voter)).max_by_key(|voter| voter.raft.node())?;
        Some((older.raft, stand_in.raft))
    })
}

fn rank_voters<'a>(me: RaftId, members: &Members, nodes: &'a [Candidate], rules: Rules) -> Vec<RankedCandidate<'a>> {
    let is_me = |node: &Candidate, raft: &RaftId| *raft == me && node.raft.node() == me.node();
    let node_of = |raft: &RaftId| nodes.iter().find(|node| node.raft == *raft || is_me(node, raft));
    let candidate = |raft: &RaftId| {
        let node = node_of(raft);
        let priority = match node {
            _ if *raft == me => Priority::Leader,
            Some(node) if node.up => Priority::Voter,
            Some(node) if node.gone_ms <= rules.replace_after_ms => Priority::AbsentVoter,
            // Its journal was moved aside, or it has been down for too long.
            _ => Priority::LostVoter,
        };
        let (witness, domain) = node.map_or((false, ""), |node| (node.witness, node.domain.as_str()));
        RankedCandidate { raft: *raft, priority, witness, domain, is_new: false }
    };
    members.voters.iter().map(candidate).collect()
}

/// Returns the other nodes for which `counts` is true, as non-voters. Of the leader's own node only the leading journal
/// counts, whatever its row in the ledger says.
fn rank_others<'a>(
    me: RaftId,
    nodes: &'a [Candidate],
    counts: impl Fn(&'a Candidate) -> bool,
    is_new: bool,
) -> impl Iterator<Item = RankedCandidate<'a>> {
    nodes.iter().filter(move |node| node.raft.node() != me.node() && counts(node)).map(move |node| RankedCandidate {
        raft: node.raft,
        priority: Priority::NonVoter,
        witness: node.witness,
        domain: &node.domain,
        is_new,
    })
}

/// Returns the largest number of voters that the nodes and the setting allow. It never shrinks by itself. But when one
/// of two nodes with a witness is removed, the other one continues alone: two voters are a pair, and a witness can't take
/// over.
fn size(ranked: &[RankedCandidate<'_>], voting: usize, setting: usize) -> usize {
    let sound = ranked.iter().filter(|candidate| candidate.priority != Priority::LostVoter);
    let (witnesses, workers): (Vec<_>, Vec<_>) = sound.partition(|candidate| candidate.witness);
    let fits = |size: usize| match size {
        // A pair is formed only from a single voter, and of two nodes that can dispatch.
        2 => voting <= 2 && setting > 2 && workers.len() >= 2,
        _ => workers.len() > size / 2 && workers.len() + witnesses.len().min(size / 2) >= size,
    };
    let largest = SIZES.into_iter().find(|size| *size <= setting && fits(*size)).unwrap_or(1);
    // During a change, the voters of both sets count together, which is no allowed number.
    let has_witness = ranked.iter().any(|candidate| candidate.witness && candidate.priority != Priority::NonVoter);
    let is_pair = voting == 2 && !has_witness;
    let present = SIZES.into_iter().find(|size| *size <= voting && (*size != 2 || is_pair)).unwrap_or(1);
    largest.max(present.min(setting))
}

/// Chooses the members: by priority, then spread over failure domains, workers before witnesses, present members before
/// nodes that have to catch up, old nodes before new ones.
fn choose(mut ranked: Vec<RankedCandidate<'_>>, size: usize) -> BTreeSet<RaftId> {
    let (mut chosen, mut domains, mut witnesses) = (BTreeSet::new(), BTreeMap::<&str, usize>::new(), 0);
    while chosen.len() < size {
        let has_enough_witnesses = |candidate: &RankedCandidate<'_>| {
            candidate.priority == Priority::NonVoter && candidate.witness && witnesses >= size / 2
        };
        let best = ranked
            .iter()
            .enumerate()
            .filter(|(_, candidate)| !has_enough_witnesses(candidate))
            .min_by_key(|(_, candidate)| {
                let in_same_domain = domains.get(candidate.domain).copied().unwrap_or(0);
                (candidate.priority, in_same_domain, candidate.witness, candidate.is_new, candidate.raft)
            })
            .map(|(at, _)| at);
        let Some(at) = best else { break };
        let candidate = ranked.remove(at);
        *domains.entry(candidate.domain).or_default() += 1;
        witnesses += usize::from(candidate.witness);
        chosen.insert(candidate.raft);
    }
    chosen
}

#[cfg(test)]
mod tests;
