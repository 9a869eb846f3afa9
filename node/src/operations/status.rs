//! The status of the cluster and of this node, for the API, the command line and the page.

mod actors;
mod fitness;
mod metrics;
mod samples;

use crate::base::client::DispatcherClient;
use crate::base::clocks::Clocks;
use crate::base::gossip::Gossip;
use crate::base::membership::{Member, MemberState};
use crate::base::node::{Node, failure_domain};
use crate::base::replica::Replica;
use crate::base::shortages;
use crate::base::shortages::Shortages;
use crate::jobs::output::JobOutput;
use crate::operations::alerts;
use crate::operations::backup;
use parking_lot::Mutex;
use relais_api::backend::{BackupStatus, ClusterStatus, NodeStatus, Readiness};
use relais_api::samples::Samples;
use relais_core::dispatcher::Space;
use relais_core::election::{Candidate, CandidateStatus};
use relais_core::ledger::NodeRow;
use relais_core::network::{Links, SurvivalNode};
use relais_host::config::FAILURE_DOMAIN_LABEL;
use relais_protocol::ids::{Index, NodeId};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::time::{Mono, UnixMs};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The status of the cluster, as this node sees it.
pub(crate) struct Status {
    node: Arc<Node>,
    shortages: Arc<Shortages>,
    replica: Arc<Replica>,
    gossip: Arc<Gossip>,
    clocks: Arc<Clocks>,
    client: Arc<DispatcherClient>,
    output: Arc<JobOutput>,
    samples: Mutex<Samples>,
}

impl Status {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(
        node: Arc<Node>,
        shortages: Arc<Shortages>,
        replica: Arc<Replica>,
        gossip: Arc<Gossip>,
        clocks: Arc<Clocks>,
        client: Arc<DispatcherClient>,
        output: Arc<JobOutput>,
    ) -> Arc<Self> {
        Arc::new(Self { node, shortages, replica, gossip, clocks, client, output, samples: Mutex::default() })
    }
}

/// A node that was silent for longer than this can't be reached, in ms.
const SILENCE_MAX_MS: u64 = 1_500;
/// The most problems of the network that the status describes.
const NETWORK_WARNINGS_MAX: usize = 10;

/// The reachability of another node, as far as it is known.
struct Reachability {
    /// The time since it was heard; `None` for this node itself.
    heard_ms: Option<u64>,
    /// Whether it sends heartbeats to this node, so that silence has a meaning.
    heartbeat_is_due: bool,
    /// Whether gossip considers it down.
    is_down: bool,
}

/// Whether a node is up. Its messages count only once it has reported to the dispatcher: before that, it does not
/// serve.
fn is_up(node_state: NodeState, reachability: &Reachability) -> bool {
    let Some(heard_ms) = reachability.heard_ms else { return true };
    let by_ledger = node_state == NodeState::Online && !reachability.heartbeat_is_due && !reachability.is_down;
    node_state != NodeState::Joining && heard_ms < SILENCE_MAX_MS || by_ledger
}

/// Whether a node that is down should come back.
fn is_awaited(row: &NodeRow) -> bool {
    !row.is_ephemeral() && !matches!(row.node_state, NodeState::Left | NodeState::Joining)
}

fn survival_node(row: &NodeRow, voters: &BTreeSet<NodeId>, up: &BTreeSet<NodeId>) -> SurvivalNode {
    SurvivalNode {
        id: row.id,
        name: row.name.clone(),
        domain: failure_domain(row).to_owned(),
        labelled: row.label(FAILURE_DOMAIN_LABEL).is_some(),
        witness: row.facts.witness,
        voter: voters.contains(&row.id),
        up: up.contains(&row.id),
    }
}

/// Describes how ready a candidate is to be the next dispatcher.
fn describe_candidate(candidate: &Candidate, witness: bool) -> String {
    let behind = match candidate.behind {
        0 => "its journal is up to date".to_owned(),
        1 => "its journal was 1 entry behind".to_owned(),
        n => format!("its journal was {n} entries behind"),
    };
    match (candidate.claim, witness) {
        (CandidateStatus::Dispatches, _) => "is the dispatcher".to_owned(),
        (CandidateStatus::Unheard, _) => "no: it can't be reached".to_owned(),
        (_, true) => "no: a witness can't be the dispatcher".to_owned(),
        (CandidateStatus::NotReady, _) => format!("no: it is up but not ready; {behind}"),
        (CandidateStatus::Ready, _) => format!("ready, {behind}"),
    }
}

/// Returns the kind of the cluster, by its voters.
fn mode(voters: &BTreeSet<NodeId>, rows: &[NodeRow]) -> &'static str {
    let witnesses = rows.iter().filter(|row| row.facts.witness && voters.contains(&row.id)).count();
    match voters.len() {
        0 | 1 => "single",
        2 => "pair",
        3 if witnesses == 1 => "witness",
        _ => "quorum",
    }
}

impl Status {
    /// Returns the status of the cluster and of its nodes, as this node sees it now.
    pub(crate) fn cluster(&self) -> ClusterStatus {
        let view = self.node.election.view();
        let rows: Vec<NodeRow> = self.node.ledger.read().nodes().cloned().collect();
        let nodes = self.nodes(&rows);
        let up = self.up(&rows, &nodes);
        let counts_while_down = |row: &NodeRow| row.node_state != NodeState::Left && !row.is_ephemeral();
        let registered = rows.iter().filter(|row| counts_while_down(row) || up.contains(&row.id)).count().max(1);
        // A node that was admitted, but never served, is not missing.
        let missing = rows.iter().filter(|row| !up.contains(&row.id) && is_awaited(row));
        let missing: Vec<&str> = missing.map(|row| row.name.as_str()).collect();
        let (settings, backups, of_alerts) = {
            let ledger = self.node.ledger.read();
            (ledger.settings().clone(), ledger.backup_state(), alerts::warnings(&ledger))
        };
        let now = self.node.clock.unix();
        let backup_warning = backup::warning(&settings, &backups, now);
        let backups = BackupStatus {
            enabled: settings.backup_folder.is_some(),
            last_at: backups.written_at,
            overdue: backup::is_overdue(&settings, &backups, now),
        };
        let links = self.node.network.links.read().clone();
        let stalled = self.stalled_voters(&rows, &(&view.voters & &up));
        let survival_nodes = rows.iter().map(|row| survival_node(row, &view.voters, &up)).collect();
        let survival = fitness::survival_without(&stalled, survival_nodes, &links, &settings);
        let mut warnings: Vec<String> = self.clocks.cluster_time_warning().into_iter().chain(backup_warning).collect();
        warnings.extend(self.merge_warnings());
        warnings.extend(of_alerts);
        warnings.extend(fitness::warnings(&rows, &up, &stalled));
        warnings.extend(self.network_warnings(&links));
        let voters_up = view.voters.intersection(&up).count();
        let (status, reason) = self.headline(&nodes, voters_up, &missing, &up);
        // Read before the struct expression. In it, the read lock would be held while `name_of` takes another one, and
        // a second read lock of one thread waits for ever if a writer waits in between.
        let id = self.node.identity.read().cluster.to_string();
        ClusterStatus {
            id,
            name: settings.name,
            status,
            reason,
            warnings,
            backups,
            mode: if self.replica.is_pair() { "pair" } else { mode(&view.voters, &rows) }.to_owned(),
            dispatcher_term: view.dispatcher_term,
            dispatcher: view.dispatcher,
            online: up.len(),
            registered,
            high_availability: view.dispatcher.is_some() && survival.any_one,
            on_one_machine: survival.is_shared,
            survives: survival.sentence,
            succession: self.successors(&view.candidates, &rows),
            nodes,
        }
    }

    /// Describes the merges that are due.
    fn merge_warnings(&self) -> Vec<String> {
        let highest = self.node.election.view().dispatcher_term.generation;
        if self.replica.history.follows().is_some_and(|own| own < highest) {
            let warning = "a merge is pending: this node has not yet rejoined the cluster, which kept running without it; \
                if this persists, see the node's log";
            return vec![warning.to_owned()];
        }

        let describe = |row: &NodeRow| {
            let name = &row.name;
            format!(
                "a merge is pending: this node doesn't know about any jobs that `{name}` accepted while the two were \
                 disconnected; start `{name}` or repair the network. If that node is permanently gone, run \
                 `relais node delete {name}`"
            )
        };
        let ledger = self.node.ledger.read();
        ledger.nodes().filter(|row| ledger.awaits_merge_with(row)).map(describe).collect()
    }

    /// Describes the first problems of the network, and counts the others.
    fn network_warnings(&self, links: &Links) -> Vec<String> {
        let problems = self.node.network.problems.lock().clone();
        let name = |node| self.node.name_of(node);
        let address = |node| {
            let book = self.node.addresses.read();
            let address = if node == self.node.id { Some(book.own()) } else { book.of(node) };
            address.map_or_else(|| "an unknown address".to_owned(), |address| address.text())
        };

        let shown = problems.iter().take(NETWORK_WARNINGS_MAX);
        let mut warnings: Vec<String> = shown.map(|problem| problem.describe(links, name, address)).collect();
        if problems.len() > warnings.len() {
            let more = problems.len() - warnings.len();
            warnings.push(format!(
                "more network problems were found ({more} not shown); run `relais node show` to see a \
                    node's links"
            ));
        }
        warnings
    }

    /// Returns the nodes that are up. Heartbeats decide it, and a node must have begun to serve. But non-voters
    /// exchange heartbeats only with the dispatcher. For nodes whose heartbeats do not come here, or not yet, their
    /// state in the ledger decides, unless gossip considers them down.
    fn up(&self, rows: &[NodeRow], nodes: &[NodeStatus]) -> BTreeSet<NodeId> {
        let view = self.node.election.view();
        let down: BTreeSet<NodeId> =
            self.gossip.members().iter().filter(|member| member.state == MemberState::Down).map(|m| m.node).collect();
        let started_at = UnixMs(self.node.clock.unix().0.saturating_sub(self.node.clock.mono().0));
        let is_up = |(row, status): &(&NodeRow, &NodeStatus)| {
            let sends_heartbeats = !view.is_non_voter() && (view.is_dispatcher || view.voters.contains(&row.id));
            // Without a dispatcher, the states in the ledger are not updated.
            let was_heard = view.dispatcher.is_none() || view.heard_at.contains_key(&row.id);
            // The ledger's word on a voter that this process has never heard may be from before a stop of the whole cluster.
            let is_old_news = view.voters.contains(&row.id) && row.since < started_at;
            let reachability = Reachability {
                heard_ms: status.last_heard_ms,
                heartbeat_is_due: view.dispatcher == Some(row.id) || sends_heartbeats && (was_heard || is_old_news),
                is_down: down.contains(&row.id),
            };
            is_up(row.node_state, &reachability)
        };
        rows.iter().zip(nodes).filter(is_up).map(|(row, _)| row.id).collect()
    }

    fn nodes(&self, rows: &[NodeRow]) -> Vec<NodeStatus> {
        let now = self.node.clock.mono();
        let view = self.node.election.view();
        let members: BTreeMap<NodeId, Member> =
            self.gossip.members().into_iter().map(|member| (member.node, member)).collect();
        let clocks = self.clocks.wrong_clocks();
        let links = self.node.network.links.read().clone();
        let round_trips_us = |node: NodeId| {
            let link = |voter: NodeId| links.link(node, voter).or_else(|| links.link(voter, node));
            view.voters.iter().filter_map(|voter| Some((*voter, link(*voter)?.round_trip_us))).collect()
        };
        let row_of = |row: &NodeRow| {
            let own = row.id == self.node.id;
            let member = members.get(&row.id);
            let status = if own { self.gossip.own_status() } else { member.and_then(|m| m.status.clone()) };
            let heartbeat = view.heard_at.get(&row.id).map(|at| now.since(*at));
            let gossip = member.filter(|m| m.state != MemberState::Down).and_then(|m| m.heard_ms);
            let heard = [heartbeat, gossip].into_iter().flatten().min();
            // Of a node that was never heard, it is not known how long it has been silent. A process that has just
            // started must not call it up.
            let never = || now.since(Mono(0)).max(SILENCE_MAX_MS);
            NodeStatus {
                id: row.id,
                last_heard_ms: if own { None } else { Some(heard.unwrap_or_else(never)) },
                dispatcher: view.dispatcher == Some(row.id),
                voter: view.voters.contains(&row.id),
                suspect: member.is_some_and(|m| m.state == MemberState::Suspect),
                limited: if own {
                    self.node.fitness.reason()
                } else {
                    status.as_ref().and_then(|v| shortages::reason(&v.limits)).or_else(|| row.why_unfit().cloned())
                },
                clock: clocks.get(&row.id).cloned(),
                round_trips_us: round_trips_us(row.id),
                cpu_percent: status.as_ref().map(|v| v.cpu_percent),
                memory_available_bytes: status.as_ref().map(|v| v.memory_available_bytes),
                net_in_bytes_per_second: status.as_ref().map(|v| v.net_in_bytes_per_second),
                net_out_bytes_per_second: status.as_ref().map(|v| v.net_out_bytes_per_second),
                journal_index: status.as_ref().map(|v| Index(v.journal_index)).filter(|index| index.0 > 0),
            }
        };
        rows.iter().map(row_of).collect()
    }

    /// Returns the status of the cluster in a few words, with the reason.
    fn headline(
        &self,
        nodes: &[NodeStatus],
        voters_up: usize,
        missing: &[&str],
        up: &BTreeSet<NodeId>,
    ) -> (String, String) {
        let view = self.node.election.view();
        let voter_ids = view.voters.clone();
        let voters = voter_ids.len();
        if view.dispatcher.is_none() {
            return ("no dispatcher".to_owned(), self.client.why_no_dispatcher());
        }
        let limited = nodes.iter().filter(|n| up.contains(&n.id)).find_map(|n| Some((n.id, n.limited.as_ref()?)));
        if let Some((node, reason)) = limited {
            let node = self.node.name_of(node);
            let full = if self.shortages.space() > Space::Enough {
                "job submissions are rejected with HTTP 507; "
            } else {
                ""
            };
            return ("running (limited)".to_owned(), format!("{full}node {node}: {reason}"));
        }
        if voters == 1 && self.replica.is_pair() {
            let is_other = |row: &&NodeRow| !voter_ids.contains(&row.id) && !row.is_worker_only();
            let other = self.node.ledger.read().nodes().find(is_other).map(|row| row.name.clone());
            let other = other.unwrap_or_else(|| "the other".to_owned());
            let why = format!(
                "one node of the pair is running alone; until `{other}` is back, acknowledged jobs are stored on only one disk"
            );
            return ("running (limited)".to_owned(), why);
        }
        if voters_up < voters {
            let why = format!(
                "{voters_up} of {voters} voters are online; if another voter fails, the cluster may stop until the offline \
                 voters are back"
            );
            return ("running (limited)".to_owned(), why);
        }
        let online = up.len();
        if let [first, ..] = missing {
            let all = online + missing.len();
            let why = format!(
                "{online} of {all} nodes are online; start {}. To remove a node that is permanently gone, run `relais node \
                 remove {first}`",
                missing.join(", ")
            );
            return ("running (limited)".to_owned(), why);
        }
        ("running".to_owned(), String::new())
    }

    /// Returns the candidates for the dispatcher role in order, each with its readiness. Witnesses are the last of
    /// those that are up.
    fn successors(&self, candidates: &[Candidate], rows: &[NodeRow]) -> Vec<(String, String)> {
        let is_witness = |node: NodeId| rows.iter().any(|row| row.id == node && row.facts.witness);
        let mut candidates: Vec<(Candidate, bool)> =
            candidates.iter().map(|candidate| (*candidate, is_witness(candidate.node))).collect();
        candidates.sort_by_key(|(candidate, witness)| (candidate.claim, *witness));
        let describe = |(candidate, witness): &(Candidate, bool)| {
            (self.node.name_of(candidate.node), describe_candidate(candidate, *witness))
        };
        candidates.iter().map(describe).collect()
    }

    /// Returns whether this node can serve, and the state of each of its parts.
    pub(crate) fn readiness(&self) -> Readiness {
        let view = self.node.election.view();
        let now = self.node.clock.mono();
        let progress = self.node.dispatcher.state().progress_ms.load(std::sync::atomic::Ordering::Acquire);
        let is_active = now.since(self.node.network.progress_expected_at(Mono(progress))) < 2_000
            || self.shortages.space() == Space::Out;
        let dispatcher = self.node.health.problem_of("dispatcher");
        let limited = self.node.fitness.reason();
        let gossip = self.gossip.members().len();
        let journal = match (self.replica.has_ledger(), self.node.ledger.uses_cluster_metadata()) {
            (true, _) => (true, "is applying entries".to_owned()),
            (false, true) => match self.replica.why_stale() {
                None => (true, "not stored on this node; the voters handle requests".to_owned()),
                Some(why) => (false, why),
            },
            (false, false) => (false, self.client.why_no_dispatcher()),
        };
        let parts = vec![
            ("journal".to_owned(), journal.0, journal.1),
            (
                "election".to_owned(),
                view.dispatcher.is_some(),
                view.dispatcher
                    .map_or_else(|| self.client.why_no_dispatcher(), |d| format!("follows {}", self.node.name_of(d))),
            ),
            (
                "dispatcher".to_owned(),
                is_active && dispatcher.is_none(),
                dispatcher
                    .unwrap_or_else(|| if is_active { "is active" } else { "has made no progress for 2 s" }.to_owned()),
            ),
            (
                "worker".to_owned(),
                self.node.health.problem_of("worker").is_none(),
                format!("is running {} attempts", self.node.worker.state().running),
            ),
            ("membership".to_owned(), true, format!("sees {gossip} other nodes")),
            (
                "limits".to_owned(),
                limited.is_none(),
                limited.unwrap_or_else(|| "all resources are available".to_owned()),
            ),
        ];
        Readiness { ready: parts.iter().all(|(_, healthy, _)| *healthy), parts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_up_if_it_serves_and_is_heard() {
        let up = |node_state, heard_ms, heartbeat_is_due, is_down| {
            is_up(node_state, &Reachability { heard_ms, heartbeat_is_due, is_down })
        };
        let long = Some(SILENCE_MAX_MS);
        assert!(up(NodeState::Joining, None, false, false), "this node answers, so it serves");
        assert!(!up(NodeState::Joining, Some(0), true, false), "it sends heartbeats, but does not serve yet");
        assert!(up(NodeState::Online, Some(0), true, false));
        assert!(up(NodeState::Online, long, false, false), "its first heartbeat is still to come");
        assert!(!up(NodeState::Online, long, true, false), "its heartbeats ended");
        assert!(!up(NodeState::Online, long, false, true), "gossip considers it down");
        assert!(!up(NodeState::Offline, long, false, false));
        assert!(up(NodeState::Suspect, Some(0), true, false), "only the dispatcher can't reach it");
    }
}
