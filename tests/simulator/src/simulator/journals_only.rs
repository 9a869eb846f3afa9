//! Simulates three to five journals alone, in a random order of events.
//!
//! Messages are late, duplicated, reordered or lost. Any journal may start an election, propose, or change the voters
//! at any time. Processes restart, and syncs fail. No dispatcher prevents any of this, so orders of events that are
//! rare in a whole cluster are frequent here.
//!
//! The properties are those of the journal: one leader for each term, one committed entry for each index, and each
//! leader has every committed entry.

use super::plan::Profile;
use super::raft::log::{Entry, Log, Membership, Payload, PersistentState};
use super::raft::{Raft, RaftEffect, RaftMessage};
use super::report::Report;
use super::trace::Trace;
use crate::rng::Rng;
use relais_checkers::Violation;
use relais_core::planted::is_planted as planted;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{Epoch, Generation, NodeId, RaftId};
use relais_protocol::record::Batch;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of steps in a run.
const STEPS: u64 = 1_500;
/// The limit of messages in transit. Older ones are lost.
const IN_FLIGHT_MAX: usize = 48;

/// A journal and its disk.
struct Replica {
    id: RaftId,
    /// The persistent state while the process is down.
    disk: PersistentState,
    raft: Option<Raft>,
    /// The pending syncs, each up to this index.
    syncs: Vec<u64>,
    /// The last committed entry that was checked in this run.
    checked_index: u64,
    was_leader: bool,
}

/// The probability of each action in this run, in percent.
struct Probabilities {
    crash: u64,
    crash_after_vote: u64,
    sync_fails: u64,
    lost: u64,
    duplicate: u64,
    election: u64,
    change: u64,
}

struct RandomRun {
    now: u64,
    rng: Rng,
    probabilities: Probabilities,
    append_max: usize,
    replicas: Vec<Replica>,
    in_flight: Vec<(RaftId, RaftId, RaftMessage)>,
    leaders: BTreeMap<u64, RaftId>,
    committed: Vec<String>,
    batches: u64,
    faults: BTreeMap<String, u32>,
    voter_changes: u64,
    violations: Vec<Violation>,
    trace: Trace,
}

/// Runs a seed.
pub(crate) fn run(seed: u64, with_text: bool) -> (Report, Option<String>) {
    let mut rng = Profile::Journals.rng(seed);
    let mut run = RandomRun::new(&mut rng, with_text);
    for _ in 0..STEPS {
        run.step();
        if !run.violations.is_empty() {
            break;
        }
    }
    let report = Report {
        seed,
        profile: Profile::Journals,
        trace_hash: run.trace.hash(),
        events: run.trace.events(),
        terms: run.leaders.len(),
        jobs: run.committed.len(),
        faults: run.faults,
        voter_changes: run.voter_changes,
        violations: run.violations,
        ..Report::default()
    };
    (report, run.trace.into_text())
}

impl RandomRun {
    fn new(rng: &mut Rng, with_text: bool) -> Self {
        let count = rng.range(3, 5) as u32;
        let voters: BTreeSet<RaftId> = (1..=3).map(|id| RaftId::new(NodeId(id), 1)).collect();
        let founded = Entry { term: 1, payload: Payload::Membership(Arc::new(Membership::new(voters))) };
        let replicas = (1..=count).map(|id| {
            let log = if id <= 3 { Log::with_entries(vec![founded.clone()]) } else { Log::default() };
            let disk = PersistentState { term: u64::from(id <= 3), log, ..PersistentState::default() };
            Replica {
                id: RaftId::new(NodeId(id), 1),
                disk,
                raft: None,
                syncs: Vec::new(),
                checked_index: 0,
                was_leader: false,
            }
        });
        let replicas = replicas.collect();
        let probabilities = Probabilities {
            crash: rng.range(0, 3),
            crash_after_vote: rng.range(0, 40),
            sync_fails: rng.range(0, 6),
            lost: rng.range(0, 25),
            duplicate: rng.range(0, 10),
            election: rng.range(2, 9),
            change: rng.range(0, 6),
        };
        let append_max = rng.pick(&[1, 2, 64]).unwrap_or(64);
        let mut run = Self {
            now: 1_000,
            rng: rng.split(),
            probabilities,
            append_max,
            replicas,
            in_flight: Vec::new(),
            leaders: BTreeMap::new(),
            committed: Vec::new(),
            batches: 0,
            faults: BTreeMap::new(),
            voter_changes: 0,
            violations: Vec::new(),
            trace: Trace::new(with_text),
        };
        for at in 0..run.replicas.len() {
            run.start_node(at);
        }
        run
    }

    fn step(&mut self) {
        self.now += self.rng.range(0, 6);
        let at = self.rng.range(0, self.replicas.len() as u64 - 1) as usize;
        let probabilities = &self.probabilities;
        let (election, change, crash) = (
            probabilities.election,
            probabilities.election + probabilities.change,
            probabilities.election + probabilities.change + probabilities.crash,
        );
        let what = self.rng.range(0, 99);
        self.trace.event(self.now, what, at as u64);
        if self.replicas[at].raft.is_none() && what >= 70 {
            self.start_node(at);
        } else if what < election {
            // Sometimes waits until no voter refuses votes because of its last leader.
            self.now += self.rng.range(0, 1) * 100;
            self.say(at, "stands");
            self.with_raft(at, |raft, now, out| raft.stand(now, out));
        } else if what < change {
            self.change_members(at);
        } else if what < crash {
            self.crash(at);
        } else if what < crash + 8 {
            self.propose(at);
        } else if what < crash + 14 {
            self.with_raft(at, |raft, now, out| {
                raft.heartbeat(now, out);
                raft.send_again(now + 100, out);
            });
        } else if what < crash + 34 {
            self.sync(at);
        } else {
            self.deliver();
        }
    }

    fn say(&mut self, at: usize, what: &str) {
        let node = u64::from(self.replicas[at].id.node().0);
        self.trace.line(self.now, node, || what.to_owned());
    }

    fn count_fault(&mut self, kind: &str) {
        *self.faults.entry(kind.to_owned()).or_default() += 1;
    }

    fn start_node(&mut self, at: usize) {
        let replica = &mut self.replicas[at];
        let mut raft = Raft::new(replica.id, replica.disk.clone(), 0);
        raft.append_max = self.append_max;
        replica.raft = Some(raft);
        replica.checked_index = 0;
        replica.was_leader = false;
        self.say(at, "boots");
    }

    fn crash(&mut self, at: usize) {
        let Some(raft) = self.replicas[at].raft.take() else { return };
        let unsynced = raft.unsynced();
        let kept = if unsynced > 0 { self.rng.range(0, unsynced) } else { 0 };
        self.replicas[at].disk = raft.after_crash(kept);
        self.replicas[at].syncs.clear();
        self.count_fault("crash");
        self.say(at, "crashes");
    }

    /// Calls a journal, and performs its effects.
    fn with_raft(&mut self, at: usize, what: impl FnOnce(&mut Raft, u64, &mut Vec<RaftEffect>)) {
        let mut out = Vec::new();
        let now = self.now;
        let Some(raft) = self.replicas[at].raft.as_mut() else { return };
        what(raft, now, &mut out);
        let from = self.replicas[at].id;
        let mut voted = false;
        for effect in out {
            match effect {
                RaftEffect::Send(to, message) => {
                    voted |= matches!(message, RaftMessage::Voted { yes: true, .. });
                    self.trace.line(now, u64::from(from.node().0), || format!("to {to:?}: {message:?}"));
                    self.in_flight.push((from, to, message));
                }
                RaftEffect::Sync(upto) => self.replicas[at].syncs.push(upto),
                RaftEffect::SendSnapshot(_) | RaftEffect::Install(_) | RaftEffect::Readable(..) => {}
            }
        }
        let late = self.in_flight.len().saturating_sub(IN_FLIGHT_MAX);
        self.in_flight.drain(..late);
        self.check_log(at);
        if voted && self.rng.chance(self.probabilities.crash_after_vote) {
            self.count_fault("crash-after-vote");
            self.crash(at);
            self.start_node(at);
        }
    }

    fn deliver(&mut self) {
        let count = self.in_flight.len() as u64;
        if count == 0 {
            return;
        }
        // Most messages arrive in order.
        let which = if self.rng.chance(70) { 0 } else { self.rng.range(0, count - 1) } as usize;
        let (from, to, message) = self.in_flight.remove(which);
        if self.rng.chance(self.probabilities.lost) {
            return self.count_fault("lost");
        }
        if self.rng.chance(self.probabilities.duplicate) {
            self.count_fault("twice");
            self.in_flight.push((from, to, message.clone()));
        }
        let at = to.node().0 as usize - 1;
        self.with_raft(at, |raft, now, out| raft.handle(now, from, message, out));
    }

    fn sync(&mut self, at: usize) {
        if self.replicas[at].raft.is_none() || self.replicas[at].syncs.is_empty() {
            return;
        }
        let upto = self.replicas[at].syncs.remove(0);
        let fails = self.rng.chance(self.probabilities.sync_fails);
        if fails {
            self.count_fault("failed-sync");
            if !planted("failed-sync-ignored") {
                return self.crash(at);
            }
        }
        let is_lost = fails || planted("sync-skipped");
        self.with_raft(at, |raft, now, out| raft.synced(upto, is_lost, now, out));
    }

    fn propose(&mut self, at: usize) {
        self.batches += 1;
        let stamp = UnixMs(self.batches);
        let batch = Batch { rules: RULES, generation: Generation(0), epoch: Epoch(0), stamp, records: Vec::new() };
        self.with_raft(at, |raft, now, out| {
            raft.propose(now, Arc::new(batch), out);
        });
    }

    fn change_members(&mut self, at: usize) {
        let all: Vec<RaftId> = self.replicas.iter().map(|replica| replica.id).collect();
        let Some(raft) = self.replicas[at].raft.as_ref().filter(|raft| raft.may_change()) else { return };
        let known = raft.log().members().all();
        let me = raft.id;
        let near: Vec<RaftId> = all.iter().copied().filter(|id| *id == me || raft.is_caught_up(*id)).collect();
        if let Some(learner) = all.into_iter().find(|id| !known.contains(id)) {
            return self.with_raft(at, |raft, now, out| raft.add_learner(now, learner, out));
        }
        let voters: BTreeSet<RaftId> = near.into_iter().filter(|_| self.rng.chance(60)).collect();
        if !voters.is_empty() {
            self.voter_changes += 1;
            self.with_raft(at, |raft, now, out| raft.change_voters(now, voters, out));
        }
    }

    /// Compares the committed entries of a journal, and the log of a new leader, with all entries committed before.
    fn check_log(&mut self, at: usize) {
        let Some(raft) = self.replicas[at].raft.as_mut() else { return };
        let mut seen = Vec::new();
        if let Some(index) = raft.conflict.take() {
            seen.push(("committed-entries-stay", format!("{:?} was told to drop the entry {index}", raft.id)));
        }
        let (me, term, leads, commit) = (raft.id, raft.stable.term, raft.leads(), raft.commit);
        let begins = leads && !std::mem::replace(&mut self.replicas[at].was_leader, leads);
        self.replicas[at].was_leader = leads;
        if begins && self.leaders.insert(term, me).is_some_and(|other| other != me) {
            seen.push(("one-leader-per-term", format!("{me:?} is the second leader of term {term}")));
        }
        let Some(raft) = self.replicas[at].raft.as_ref() else { return };
        let from = if begins { 1 } else { self.replicas[at].checked_index + 1 };
        let to = if begins { commit.max(self.committed.len() as u64) } else { commit };
        for index in from..=to {
            let own = raft.log().entry(index).map(describe);
            match (self.committed.get(index as usize - 1), own) {
                (Some(known), own) if own.as_ref() != Some(known) => {
                    let own = own.unwrap_or_else(|| "nothing".to_owned());
                    seen.push(("committed-entries-stay", format!("{me:?} has {own} at {index}, not {known}")));
                }
                (None, Some(own)) if index <= commit => self.committed.push(own),
                _ => {}
            }
        }
        self.replicas[at].checked_index = commit;
        self.violations.extend(seen.into_iter().map(|(property, seen)| Violation { property, seen }));
    }
}

/// Returns a text that identifies an entry among all others at its index. Two leaders of one term are detected
/// separately.
fn describe(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Blank => format!("{}:blank", entry.term),
        Payload::Batch(batch) => format!("{}:batch {}", entry.term, batch.stamp.0),
        Payload::Membership(members) => format!("{}:{members:?}", entry.term),
    }
}
