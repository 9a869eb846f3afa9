//! Linearizable reads: the dispatcher returns an index once a majority confirms its role, and the reader waits until
//! its own ledger has applied that index.

use crate::simulator::Simulation;
use crate::simulator::events::Message;
use crate::simulator::raft::RaftEffect;
use relais_checkers::history::{At, Read};
use relais_protocol::ids::{Index, JobId, NodeId};
use std::collections::BTreeMap;

/// A read of one job.
#[derive(Clone, Copy, Debug)]
struct Reader {
    job: JobId,
    began: At,
}

/// The reads of one run of a process, and those that it confirms as the dispatcher.
#[derive(Default)]
pub(crate) struct Reads {
    /// Reads that wait for the dispatcher, by call.
    asking: BTreeMap<u64, Reader>,
    /// Reads that wait until this index is applied.
    waiting: Vec<(u64, Reader)>,
    /// The nodes and calls that asked this dispatcher, by the number of the read.
    serving: BTreeMap<u64, (NodeId, u64)>,
    next: u64,
}

impl Simulation {
    /// Reads an acknowledged job at a random node.
    pub(crate) fn read_anywhere(&mut self, rng: &mut crate::rng::Rng) {
        if self.pair.is_some() {
            // Both sides of a split pair answer reads, so they are not linearizable.
            return;
        }
        let acked: Vec<JobId> =
            self.history.submits.iter().rev().take(12).flat_map(|s| s.acked.iter().map(|(_, job)| *job)).collect();
        let turning: Vec<NodeId> = self.nodes.iter().filter(|node| node.is_responsive()).map(|node| node.id).collect();
        let (Some(job), Some(id)) = (rng.pick(&acked), rng.pick(&turning)) else { return };
        let (now, call) = (self.now, self.new_call());
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let Some(dispatcher) = process.election.heard_dispatcher(process.mono(now)) else { return };
        process.reads.asking.insert(call, Reader { job, began: At(now) });
        self.send(id, dispatcher, Message::ReadIndex(call));
    }

    pub(crate) fn on_read_index(&mut self, id: NodeId, from: NodeId, call: u64) {
        let now = self.now;
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        if !process.election.leads() {
            self.send(id, from, Message::ReadIndexAnswer(call, None));
            return;
        }
        process.reads.next += 1;
        let number = process.reads.next;
        process.reads.serving.insert(number, (from, call));
        let mut out: Vec<RaftEffect> = Vec::new();
        process.raft.read(now, number, &mut out);
        self.handle_raft_effects(id, out);
    }

    pub(crate) fn on_readable(&mut self, id: NodeId, number: u64, index: Option<u64>) {
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        if let Some((from, call)) = process.reads.serving.remove(&number) {
            self.send(id, from, Message::ReadIndexAnswer(call, index));
        }
    }

    pub(crate) fn on_read_index_answer(&mut self, id: NodeId, call: u64, index: Option<u64>) {
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        if let (Some(reader), Some(index)) = (process.reads.asking.remove(&call), index) {
            process.reads.waiting.push((index, reader));
            self.answer_reads(id);
        }
    }

    /// Answers the reads whose index is applied.
    pub(crate) fn answer_reads(&mut self, id: NodeId) {
        let now = At(self.now);
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        if process.reads.waiting.is_empty() {
            return;
        }
        let applied = process.applied;
        let waiting = std::mem::take(&mut process.reads.waiting);
        let (ready, waiting): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|(index, _)| *index <= applied);
        process.reads.waiting = waiting;
        let read = |(_, reader): (u64, Reader)| Read {
            began: reader.began,
            ended: now,
            node: id,
            job: reader.job,
            found: process.ledger.job(reader.job).map(|job| job.state.name()),
            applied: Index(applied),
        };
        let reads: Vec<Read> = ready.into_iter().map(read).collect();
        self.history.reads.extend(reads);
    }
}
