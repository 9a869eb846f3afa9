//! Builds the history for the checkers from what clients, jobs, observers and logs of real processes saw.

use super::execution_marks::ExecutionMarks;
use crate::cluster::Cluster;
use crate::cluster::jobs::{Attempt, Job};
use crate::load_generator::{Outage, SentJob};
use relais_checkers::history::{
    At, Digest, Execution, FinalJob, History, Recovery, StateChange, SubmittedJob, TermStart,
};
use relais_protocol::ids::{DispatcherTerm, Epoch, Generation, Incarnation, Index, JobId, NodeId};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::jobs::state::StateName;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use tokio::time::Instant;

/// The lease of a worker outside a pair, in ms. It counts from the last heartbeat sent, so a node may run nothing this
/// long after the start of an outage.
const LEASE_MS: u64 = 30_000;

/// Everything that a scenario observed.
pub(crate) struct Observations<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) began: Instant,
    pub(crate) began_unix: UnixMs,
    pub(crate) sent: &'a [SentJob],
    pub(crate) jobs: &'a [Job],
    pub(crate) hits: &'a [Outage],
    pub(crate) marks: &'a ExecutionMarks,
    pub(crate) terminals: &'a BTreeMap<JobId, Vec<StateName>>,
    pub(crate) recovery: Option<Recovery>,
}

/// Returns the id of a node by its name: `n1` is 1.
fn node_id(name: &str) -> Option<NodeId> {
    name.strip_prefix('n')?.parse().ok().map(NodeId)
}

fn job_id(text: &str) -> JobId {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

impl Observations<'_> {
    pub(crate) fn history(self) -> History {
        History {
            submits: self.submits(),
            steps: self.steps(),
            executions: self.executions(),
            terms: terms(self.cluster),
            finals: self.jobs.iter().map(last).collect(),
            digests: digests(self.cluster),
            recovery: self.recovery,
            ..History::default()
        }
    }

    fn submits(&self) -> Vec<SubmittedJob> {
        let mut by_key: BTreeMap<&str, Vec<JobId>> = BTreeMap::new();
        for job in self.jobs {
            by_key.entry(job.key.as_deref().unwrap_or_default()).or_default().push(job_id(&job.id));
        }
        let submitted = |sent: &SentJob| {
            let acked = sent.acked.as_ref().map(|(when, id, _)| (self.at(*when), job_id(id)));
            // A client does not know which ids its node used, so all jobs with its key count as sent.
            let mut sent_as = by_key.get(sent.key.as_str()).cloned().unwrap_or_default();
            sent_as.extend(acked.map(|(_, id)| id).filter(|id| !sent_as.contains(id)));
            SubmittedJob { key: Some(sent.key.clone()), sent_as, acked: acked.into_iter().collect() }
        };
        self.sent.iter().map(submitted).collect()
    }

    fn at(&self, when: Instant) -> At {
        At(u64::try_from((when - self.began).as_millis()).unwrap_or(u64::MAX))
    }

    /// Only terminal states are used, since the observers can have missed any other state.
    fn steps(&self) -> Vec<StateChange> {
        let mut steps = Vec::new();
        for (job, states) in self.terminals {
            let all = std::iter::once(StateName::Queued).chain(states.iter().copied());
            steps.extend(all.enumerate().map(|(n, state)| StateChange { index: Index(n as u64), job: *job, state }));
        }
        steps
    }

    fn executions(&self) -> Vec<Execution> {
        let mut executions = self.marks.executions(node_id);
        for execution in &mut executions {
            let of = |hit: &&Outage| node_id(&hit.node) == Some(execution.node);
            let over = |hit: &Outage| hit.from.since(self.began_unix) + LEASE_MS;
            let hits = self.hits.iter().filter(of).map(over);
            // The first outage that began after the execution, or up to a lease before it.
            execution.lease_over = hits.filter(|over| *over >= execution.began.0).min().map(At);
        }
        executions
    }
}

/// Returns the dispatcher terms that the nodes logged.
fn terms(cluster: &Cluster) -> Vec<TermStart> {
    let mut found = Vec::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        for line in node.log().lines().filter(|line| line.contains("this node is the dispatcher dispatcher_term=")) {
            let text = line.rsplit("dispatcher_term=").next().unwrap_or_default();
            let Some((generation, epoch)) = text.trim().split_once('.') else { continue };
            let (Ok(generation), Ok(epoch)) = (generation.parse::<u64>(), epoch.parse::<u64>()) else { continue };
            let dispatcher_term = DispatcherTerm { generation: Generation(generation), epoch: Epoch(epoch) };
            // The journal index is unknown. It only matters that no two nodes have the same term.
            let index = Index(generation << 32 | epoch);
            found.push(TermStart {
                index,
                dispatcher_term,
                node: NodeId(number as u32 + 1),
                incarnation: Incarnation(0),
            });
        }
    }
    found
}

/// Returns a digest of the jobs of each running node, once all nodes have applied the same entries.
fn digests(cluster: &Cluster) -> Vec<Digest> {
    let index = |number: &usize| cluster.nodes[*number].figure("relais_applied_index");
    let running = cluster.running();
    let most = running.iter().filter_map(index).max().unwrap_or_default();
    let digest = |number: &usize| {
        cluster.until("a copy of the record to be complete", |_| index(number).filter(|index| *index >= most));
        let mut jobs = cluster.nodes[*number].own_jobs();
        jobs.sort_by(|one, other| one.id.cmp(&other.id));
        let mut hasher = DefaultHasher::new();
        jobs.hash(&mut hasher);
        // Nothing changes any more, so all digests belong to the same index.
        Digest { node: NodeId(*number as u32 + 1), index: Index(most), digest: u128::from(hasher.finish()) }
    };
    running.iter().map(digest).collect()
}

fn outcome(attempt: &Attempt) -> Option<AttemptOutcome> {
    use AttemptOutcome::{Cancelled, Failed, Lost, Succeeded, TimedOut};
    let named = attempt.outcome.as_deref()?;
    [Succeeded, Failed, TimedOut, Cancelled, Lost].into_iter().find(|known| known.as_str() == named)
}

fn last(job: &Job) -> FinalJob {
    FinalJob {
        id: job_id(&job.id),
        state: StateName::parse(&job.state).expect("a state of the API"),
        key: job.key.clone(),
        attempts: job.attempts.iter().map(|attempt| (attempt.fence, outcome(attempt))).collect(),
        failures_max: job.failures_max,
        losses_max: job.losses_max,
        fatal: BTreeSet::new(),
        at_timeout: BTreeSet::new(),
    }
}
