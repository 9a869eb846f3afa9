//! Placement: assigns waiting jobs to nodes. Runs after each batch, on every replica, and depends only on stored rows.
//! So all limits and shares hold across a failover.
//!
//! [`Ledger::explain_waiting`] says why a job is not placed.

use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::access::document::VOTER_IDS;
use relais_protocol::feature::Feature;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{QueueName, Requires};
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::Record;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

/// After this many queues without a job that fits, the others are found by the requirements of their jobs.
const SKIPPED_MAX: usize = 16;

impl Ledger {
    pub(in crate::ledger) fn noted_voters(&self) -> Vec<NodeId> {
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
    pub(in crate::ledger) fn serve_queues(
        &mut self,
        patterns: &[QueuePattern],
        fits: impl Fn(&Self, &Requires) -> bool,
        mut start: impl FnMut(&mut Self, &QueueName) -> Option<bool>,
    ) {
        let (mut skipped, mut turns) = (0, None::<BTreeSet<(u64, QueueName)>>);
        loop {
            if turns.is_none() && skipped >= SKIPPED_MAX && self.entry_has(Feature::PlacementByClass) {
                let queues = self.queues.with_class(patterns, |requires| fits(self, requires));
                turns = Some(queues.filter_map(|name| self.queues.turn_of(name)).collect());
            }
            let next = match &mut turns {
                // A start in one queue can hold another one, by a concurrency key.
                Some(turns) => std::iter::from_fn(|| turns.pop_first())
                    .map(|(_, name)| name)
                    .find(|name| self.queues.turn_of(name).is_some()),
                None => self.queues.next_queue_of(patterns),
            };
            let Some(queue) = next else { break };
            match (start(self, &queue), &mut turns) {
                (None, _) => break,
                (Some(true), Some(turns)) => turns.extend(self.queues.turn_of(&queue)),
                (Some(true), None) => {}
                (Some(false), _) => {
                    self.queues.skip(&queue);
                    skipped += 1;
                }
            }
        }
        self.queues.unskip_all();
    }

    /// Fills the free slots. Takes the jobs from the queue that was served least, in scheduling order, and puts each on
    /// the best suitable node. If the first job of a resource class fits nowhere, one node is kept free for it, and the
    /// other classes can still start jobs on the others.
    pub(in crate::ledger) fn place_jobs(&mut self) {
        self.queues.end_throttling(self.now());
        self.nodes.keep_nothing_free();
        if self.settings().paused {
            return;
        }
        self.keep_room_for_instances();
        // The free capacity only shrinks during this loop, so a class that does not fit once will not fit later.
        let mut too_large = BTreeSet::new();
        self.serve_queues(
            &[],
            |ledger, requires| {
                let keeps_free =
                    || ledger.node_to_keep_free(requires).is_some() || requires.fields.resources().is_some();
                ledger.nodes.has_room(requires) || keeps_free()
            },
            |ledger, queue| {
                let may_start_one = ledger.nodes.has_free_slot() || ledger.queues.has_job_without_slots();
                may_start_one.then(|| ledger.place_next_of(queue, &mut too_large))
            },
        );
    }

    fn node_to_keep_free(&self, requires: &Requires) -> Option<NodeId> {
        (self.entry_has(Feature::NodesKeptFree) && !is_planted("no-node-kept-free"))
            .then(|| self.nodes.to_keep_free(requires))?
    }

    /// Starts the first job of a queue that fits on a node. Returns whether there was one.
    fn place_next_of(&mut self, queue: &QueueName, too_large: &mut BTreeSet<Arc<Requires>>) -> bool {
        let mut previous = None;
        while let Some((key, mut requires)) = self.queues.next_class(queue, previous) {
            previous = Some(key);
            if let Cow::Owned(confined) = self.confined(queue, &requires) {
                requires = Arc::new(confined);
            }
            if let Some(excluded) = self.exclusion(queue, &requires) {
                Arc::make_mut(&mut requires).fields.set(excluded);
            }
            if too_large.contains(&requires) {
                continue;
            }
            // Check this before reading the job: jobs that wait for capacity must not cost a read in each entry.
            if !self.nodes.has_room(&requires) {
                self.nodes.keep_free(self.node_to_keep_free(&requires), key.2, &requires);
                too_large.insert(requires);
                continue;
            }
            let Some(job) = self.take_job(key.2) else { continue };
            if self.has_expired(&job) {
                self.jobs.put_back(job);
                return false;
            }
            if self.peer_that_may_start(&job).is_some() {
                self.hold_for_peer(job);
                continue;
            }
            if let Some((node, incarnation)) = self.best_node(&job, &requires) {
                self.note_probe(&job, node);
                self.charge_start(&job);
                self.start_attempt(job, node, incarnation, None);
                return true;
            }
            self.wait_for_staying_node(job);
        }
        false
    }

    /// Moves a job that only a stopping node has room for to a class of its own, so that the jobs behind it can pass.
    fn wait_for_staying_node(&mut self, mut job: Job) {
        if !self.entry_has(Feature::UndisturbedAttempts) || job.needs_staying_node() || !self.use_transition() {
            return self.jobs.put_back(job);
        }
        self.queues.remove(&job);
        job.set_needs_staying_node(true);
        self.queues.add(&job);
        self.jobs.put(job);
    }
}
