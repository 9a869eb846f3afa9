//! Placement: assigns waiting jobs to nodes. Runs after each batch, on every replica, and depends only on stored rows.
//! So all limits and shares hold across a failover.
//!
//! The second half of this file explains why a job is not placed.

use super::nodes::{accepts_work, is_match};
use super::resources::Resources;
use super::{Event, Ledger};
use crate::planted::is_planted;
use relais_protocol::document::VOTER_IDS;
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, Incarnation, NodeId};
use relais_protocol::job::{Attempt, AttemptOutcome, ExternalWorker, Job};
use relais_protocol::node::{NodeRow, NodeState};
use relais_protocol::queue::QueuePattern;
use relais_protocol::record::Record;
use relais_protocol::size::{cores_text, rough_bytes_text};
use relais_protocol::spec::{COPY, QueueName, Requires};
use relais_protocol::state::JobState;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of attempts in a job's row. The oldest are dropped.
pub(super) const ATTEMPTS_KEPT: usize = 50;

/// After this many queues without a job that fits, the others are found by the requirements of their jobs.
const SKIPPED_MAX: usize = 16;

impl Ledger {
    fn noted_voters(&self) -> Vec<NodeId> {
        let ids = self.state(VOTER_IDS).into_iter().flat_map(|text| text.split(','));
        ids.filter_map(|id| id.parse().ok().map(NodeId)).collect()
    }

    /// Returns the record that tells placement which nodes vote, if that has changed. It names none while all nodes may.
    #[must_use]
    pub fn note_voters(&self, voters: &BTreeSet<NodeId>) -> Option<Record> {
        let matters = self.nodes().count() > self.settings().voters;
        let voters: Vec<NodeId> = voters.iter().copied().filter(|_| matters).collect();
        let text = || voters.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(",");
        (voters != self.noted_voters()).then(|| Record::put_state(VOTER_IDS, text()))
    }

    /// Lets the selected queues start jobs in fair order. `start` starts a job of a queue, and returns whether there was
    /// one, or `None` if no more jobs are wanted. `fits` is false for requirements with which no job can start.
    pub(super) fn serve_queues(
        &mut self,
        patterns: &[QueuePattern],
        fits: impl Fn(&Self, &Requires) -> bool,
        mut start: impl FnMut(&mut Self, &QueueName) -> Option<bool>,
    ) {
        let (mut skipped, mut turns) = (0, None::<BTreeSet<(u64, QueueName)>>);
        loop {
            if turns.is_none() && skipped >= SKIPPED_MAX && self.entry_has(Feature::PlacementByClass) {
                let queues = self.ready_queues.with_class(patterns, |requires| fits(self, requires));
                turns = Some(queues.filter_map(|name| self.ready_queues.turn_of(name)).collect());
            }
            let next = match &mut turns {
                // A start in one queue can hold another one, by a concurrency key.
                Some(turns) => std::iter::from_fn(|| turns.pop_first())
                    .map(|(_, name)| name)
                    .find(|name| self.ready_queues.turn_of(name).is_some()),
                None => self.ready_queues.next_queue_of(patterns),
            };
            let Some(queue) = next else { break };
            match (start(self, &queue), &mut turns) {
                (None, _) => break,
                (Some(true), Some(turns)) => turns.extend(self.ready_queues.turn_of(&queue)),
                (Some(true), None) => {}
                (Some(false), _) => {
                    self.ready_queues.skip(&queue);
                    skipped += 1;
                }
            }
        }
        self.ready_queues.unskip_all();
    }

    /// Fills the free slots. Takes the jobs from the queue that was served least, in scheduling order, and puts each on
    /// the best suitable node. If the first job of a resource class fits nowhere, one node is kept free for it, and the
    /// other classes can still start jobs on the others.
    pub(super) fn place_jobs(&mut self) {
        self.ready_queues.end_throttling(self.head.now);
        self.nodes.kept_free.clear();
        if self.settings().paused {
            return;
        }
        // The free capacity only shrinks during this loop, so a class that does not fit once will not fit later.
        let mut too_large = BTreeSet::new();
        self.serve_queues(
            &[],
            |ledger, requires| ledger.nodes.has_room(requires) || ledger.node_to_keep_free(requires).is_some(),
            |ledger, queue| ledger.nodes.has_free_slot().then(|| ledger.place_next_of(queue, &mut too_large)),
        );
    }

    fn node_to_keep_free(&self, requires: &Requires) -> Option<NodeId> {
        (self.entry_has(Feature::NodesKeptFree) && !is_planted("no-node-kept-free"))
            .then(|| self.nodes.to_keep_free(requires))?
    }

    /// Starts the first job of a queue that fits on a node. Returns whether there was one.
    fn place_next_of(&mut self, queue: &QueueName, too_large: &mut BTreeSet<Arc<Requires>>) -> bool {
        let mut previous = None;
        while let Some((key, requires)) = self.ready_queues.next_class(queue, previous) {
            previous = Some(key);
            if too_large.contains(&requires) {
                continue;
            }
            // Check this before reading the job: jobs that wait for capacity must not cost a read in each entry.
            if !self.nodes.has_room(&requires) {
                let node = self.node_to_keep_free(&requires);
                self.nodes.kept_free.extend(node.map(|node| (node, (key.2, Resources::required_by(&requires)))));
                too_large.insert(requires);
                continue;
            }
            let Some(job) = self.take_job(key.2) else { continue };
            if self.has_expired(&job) {
                self.jobs.put_back(job);
                return false;
            }
            let placement = job.spec.options().placement;
            // A copy would compete with a voter's journal for the disk and the network.
            let spare = if job.spec.kind == COPY { self.noted_voters() } else { Vec::new() };
            if let Some((node, incarnation)) =
                self.nodes.best_node(&requires, placement, last_failed_node(&job), &spare)
            {
                self.ready_queues.charge(queue, requires.slots, self.head.now);
                self.start_attempt(job, node, incarnation, None);
                return true;
            }
            self.jobs.put_back(job);
        }
        false
    }

    /// Starts an attempt on a node, or at an external worker. Returns its fencing token.
    pub(super) fn start_attempt(
        &mut self,
        mut job: Job,
        node: NodeId,
        incarnation: Incarnation,
        external_worker: Option<Box<ExternalWorker>>,
    ) -> Fence {
        let id = job.id;
        let number = job.attempts.last().map_or(1, |last| last.number.saturating_add(1));
        let epoch = self.head.dispatcher_term.epoch;
        let fence = Fence::new(epoch, number);
        self.metrics.attempt_started(self.head.now, job.queued_at.unwrap_or(job.created_at));
        let surplus = (job.attempts.len() + 1).saturating_sub(ATTEMPTS_KEPT);
        job.attempts.drain(..surplus);
        job.attempts.push(Attempt {
            number,
            node,
            epoch,
            fence,
            started_at: self.head.now,
            end: None,
            external_worker,
        });
        self.change_state(job, JobState::Running { node, incarnation, fence });
        self.events.push(Event::Started { job: id, node, incarnation, fence });
        fence
    }
}

fn last_failed_node(job: &Job) -> Option<NodeId> {
    let last = job.attempts.last()?;
    let failed = last.end.as_ref().is_some_and(|end| end.outcome != AttemptOutcome::Succeeded);
    failed.then_some(last.node)
}

/// A resource that a node has a limited amount of.
struct ResourceKind {
    amount: fn(&Resources) -> u64,
    format: fn(u64) -> String,
    /// Follows the amount if its unit does not name the resource.
    suffix: &'static str,
}

fn slots_text(slots: u64) -> String {
    if slots == 1 { "1 slot".to_owned() } else { format!("{slots} slots") }
}

fn cpu_text(millis: u64) -> String {
    let cores = cores_text(u32::try_from(millis).unwrap_or(u32::MAX));
    if millis == 1_000 { "1 core".to_owned() } else { format!("{cores} cores") }
}

const RESOURCE_KINDS: [ResourceKind; 3] = [
    ResourceKind { amount: |resources| u64::from(resources.slots), format: slots_text, suffix: "" },
    ResourceKind { amount: |resources| resources.cpu_millis, format: cpu_text, suffix: "" },
    ResourceKind { amount: |resources| resources.memory_bytes, format: rough_bytes_text, suffix: " of memory" },
];

/// Describes the required resources, such as `2 slots and 1.5 cores`.
fn describe(demand: &Resources) -> String {
    let named = RESOURCE_KINDS.iter().filter(|kind| (kind.amount)(demand) > 0);
    let named: Vec<String> =
        named.map(|kind| format!("{}{}", (kind.format)((kind.amount)(demand)), kind.suffix)).collect();
    named.join(" and ")
}

impl Ledger {
    /// Returns whether an available node could run a job if it were idle.
    pub(super) fn fits_on_a_node(&self, requires: &Requires) -> bool {
        self.nodes.matching(requires).any(|row| is_large_enough(row, requires))
    }

    /// Explains why no available node could run a job even if it were idle. Returns `None` if one could.
    #[must_use]
    pub fn why_no_node_fits(&self, requires: &Requires) -> Option<String> {
        if self.fits_on_a_node(requires) {
            return None;
        }
        let accepting_work: Vec<&NodeRow> = self.nodes.accepting_work().collect();
        let why = if accepting_work.is_empty() {
            "no online node accepts work".to_owned()
        } else {
            self.why_no_node_matches(requires, &accepting_work)
                .unwrap_or_else(|| self.why_nodes_are_too_small(requires, &Resources::required_by(requires)))
        };
        let could_run = |row: &&NodeRow| is_match(row, requires) && is_large_enough(row, requires);
        let unavailable = self.nodes().filter(could_run).find(|row| may_accept_work_later(row));
        Some(match unavailable {
            Some(row) => format!("{why}; {} could run it, but {}", row.name, why_unavailable(row)),
            None => why,
        })
    }

    fn why_no_node_matches(&self, requires: &Requires, accepting_work: &[&NodeRow]) -> Option<String> {
        if self.nodes.matching(requires).next().is_some() {
            return None;
        }
        if let Some(node) = requires.node {
            let name = self.node(node).map_or_else(|| node.to_string(), |row| row.name.clone());
            return Some(format!(
                "it can only run on node {name}, which accepts no work or no longer meets its requirements"
            ));
        }
        let offers = |kind: &String| accepting_work.iter().any(|row| row.facts.kinds.contains(kind));
        if let Some(kind) = requires.kind.as_ref().filter(|kind| !offers(kind)) {
            return Some(format!("no online node offers kind `{kind}`"));
        }
        let offered = |key: &str, value: &str| accepting_work.iter().any(|row| row.label(key) == Some(value));
        let missing = requires.labels.iter().find(|(key, value)| !offered(key, value));
        Some(match missing {
            Some((key, value)) => format!("no online node has label {key}={value}"),
            None => format!("no online node has all of the labels {}", labels(requires)),
        })
    }

    fn why_nodes_are_too_small(&self, requires: &Requires, demand: &Resources) -> String {
        let which = if requires.labels.is_empty() { String::new() } else { format!(" with {}", labels(requires)) };
        let largest = |kind: &ResourceKind| {
            self.nodes.matching(requires).map(|row| (kind.amount)(&Resources::capacity_of(row))).max()
        };
        for kind in &RESOURCE_KINDS {
            let (required, largest) = ((kind.amount)(demand), largest(kind).unwrap_or(0));
            if required > largest {
                let (required, largest) = ((kind.format)(required), (kind.format)(largest));
                return format!("no online node{which} has {required}{}; the largest has {largest}", kind.suffix);
            }
        }
        format!("no single online node{which} has {}", describe(demand))
    }

    /// Explains why a job can't start now although some node could run it if it were idle.
    pub(super) fn why_no_node_is_free(&self, job: &Job) -> String {
        let requires = &job.spec.options().requires;
        let kept = self.nodes.matching(requires).find_map(|row| Some((row, self.nodes.kept_free.get(&row.id)?.0)));
        let has_room = |row: &NodeRow| {
            self.nodes.used(row.id).has_room(Resources::capacity_of(row), Resources::required_by(requires))
        };
        match kept {
            Some((row, waits)) if waits == job.id => {
                format!("{}; node {} is kept free for it", self.what_nodes_lack(requires), row.name)
            }
            Some((row, _)) if has_room(row) => {
                format!("node {} is kept free for a larger job that is ahead of it", row.name)
            }
            _ => self.what_nodes_lack(requires),
        }
    }

    fn what_nodes_lack(&self, requires: &Requires) -> String {
        let demand = Resources::required_by(requires);
        let free = |row: &NodeRow| self.nodes.used(row.id).remaining_of(Resources::capacity_of(row));
        let most =
            |kind: &ResourceKind| self.nodes.matching(requires).map(|row| (kind.amount)(&free(row))).max().unwrap_or(0);
        match RESOURCE_KINDS.iter().find(|kind| (kind.amount)(&demand) > most(kind)) {
            Some(_) if most(&RESOURCE_KINDS[0]) == 0 => "all suitable slots are in use".to_owned(),
            Some(kind) => {
                let (required, most) = ((kind.format)((kind.amount)(&demand)), (kind.format)(most(kind)));
                format!("no suitable node has {required}{} free; the most is {most}", kind.suffix)
            }
            None if self.nodes.has_room(requires) => "a suitable node has room for it".to_owned(),
            None => format!("no single suitable node has {} free", describe(&demand)),
        }
    }
}

/// Returns whether an idle node has the required resources.
fn is_large_enough(row: &NodeRow, requires: &Requires) -> bool {
    Resources::default().has_room(Resources::capacity_of(row), Resources::required_by(requires))
}

fn labels(requires: &Requires) -> String {
    let labels: Vec<String> = requires.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    labels.join(", ")
}

/// Returns whether a node that accepts no work now may accept it later.
fn may_accept_work_later(row: &NodeRow) -> bool {
    !accepts_work(row) && !row.facts.witness && row.node_state != NodeState::Left
}

fn why_unavailable(row: &NodeRow) -> &'static str {
    match row.node_state {
        NodeState::Online => "is draining",
        NodeState::Suspect => "is unreachable",
        NodeState::Leaving => "is leaving the cluster",
        NodeState::Joining | NodeState::Offline | NodeState::Left => "is offline",
    }
}
