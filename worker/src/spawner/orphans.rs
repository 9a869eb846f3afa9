//! Tracks orphans: descendants of jobs that have left their process group and lost their parent.
//!
//! An orphan carries the [`AttemptTag`] of its job in its environment, unless it was started with another environment.
//! Orphans without a known tag are killed once every job has ended that was running when the orphan was found. So no
//! running job loses a process of its own. This module only decides which orphans must be killed.

use super::processes::AttemptTag;
use std::collections::{BTreeMap, HashMap, VecDeque};

/// The number of tags of ended jobs that are remembered. An orphan may be found some time after its job has ended.
const ENDED_TAGS_MAX: usize = 4096;

/// The job that an orphan belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Owner {
    /// The job with this token, according to the tag.
    Token(u64),
    /// Unknown: any job with a token up to this one.
    UpTo(u64),
    /// None any more: the job has ended, and its processes may go on.
    Nobody,
}

/// The known orphans, and the tags of running and recently ended jobs.
#[derive(Default)]
pub(super) struct Orphans {
    known: BTreeMap<i32, Owner>,
    running: HashMap<AttemptTag, u64>,
    ended: HashMap<AttemptTag, u64>,
    ended_order: VecDeque<AttemptTag>,
    highest: u64,
}

impl Orphans {
    /// Registers the process of a job.
    pub(super) fn started(&mut self, token: u64, tag: Option<AttemptTag>) {
        self.highest = self.highest.max(token);
        if let Some(tag) = tag {
            self.running.insert(tag, token);
        }
    }

    /// Registers the end of a job's process.
    pub(super) fn ended(&mut self, token: u64, tag: Option<AttemptTag>) {
        let Some(tag) = tag else { return };
        if self.running.get(&tag) == Some(&token) {
            self.running.remove(&tag);
        }
        if self.ended.insert(tag.clone(), token).is_none() {
            self.ended_order.push_back(tag);
        }
        if self.ended_order.len() > ENDED_TAGS_MAX
            && let Some(oldest) = self.ended_order.pop_front()
        {
            self.ended.remove(&oldest);
        }
    }

    /// Registers the end of a job whose processes may go on. An orphan that may belong to it goes on, too: it is better to
    /// leave a process running than to kill one that must not end.
    pub(super) fn released(&mut self, token: u64, tag: Option<&AttemptTag>) {
        if let Some(tag) = tag {
            self.running.remove(tag);
        }
        for owner in self.known.values_mut() {
            match *owner {
                Owner::Token(own) if own == token => *owner = Owner::Nobody,
                Owner::UpTo(last) if last >= token => *owner = Owner::Nobody,
                _ => {}
            }
        }
    }

    /// Returns whether this orphan may go on although its job has ended.
    pub(super) fn is_released(&self, pid: i32) -> bool {
        self.known.get(&pid) == Some(&Owner::Nobody)
    }

    /// Returns whether this orphan is registered already.
    pub(super) fn contains(&self, pid: i32) -> bool {
        self.known.contains_key(&pid)
    }

    /// Registers a child that is not the process of a job, with the tag in its environment. `is_kept` says whether it may
    /// go on if its job has ended.
    pub(super) fn add(&mut self, pid: i32, tag: Option<&AttemptTag>, is_kept: impl Fn() -> bool) {
        let token = tag.and_then(|tag| self.running.get(tag).or_else(|| self.ended.get(tag)));
        let owner = match token {
            Some(token) => Owner::Token(*token),
            None if is_kept() => Owner::Nobody,
            None => Owner::UpTo(self.highest),
        };
        self.known.insert(pid, owner);
    }

    /// Removes an orphan that has ended.
    pub(super) fn remove(&mut self, pid: i32) {
        self.known.remove(&pid);
    }

    /// Returns whether an orphan of this job is left.
    pub(super) fn has_any_of(&self, token: u64) -> bool {
        self.known.values().any(|owner| *owner == Owner::Token(token))
    }

    /// Returns the orphans of this job.
    pub(super) fn of(&self, token: u64) -> impl Iterator<Item = i32> {
        self.known.iter().filter(move |(_, owner)| **owner == Owner::Token(token)).map(|(pid, _)| *pid)
    }

    /// If this job may own an orphan without a tag, returns the highest token of any job that may own it as well.
    pub(super) fn last_possible_owner(&self, token: u64) -> Option<u64> {
        let last_owner = |owner: &Owner| if let Owner::UpTo(last) = owner { Some(*last) } else { None };
        self.known.values().filter_map(last_owner).filter(|last| *last >= token).max()
    }

    /// Returns the orphans to kill. `runs` tells whether a job is running, and `lowest_running` is the lowest running
    /// token.
    pub(super) fn to_kill(&self, runs: impl Fn(u64) -> bool, lowest_running: Option<u64>) -> Vec<i32> {
        let is_due = |owner: &Owner| match owner {
            Owner::Token(token) => !runs(*token),
            Owner::UpTo(token) => lowest_running.is_none_or(|lowest| lowest > *token),
            Owner::Nobody => false,
        };
        self.known.iter().filter(|(_, owner)| is_due(owner)).map(|(pid, _)| *pid).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(job: &str) -> AttemptTag {
        AttemptTag::of([("RELAIS_JOB_ID", job), ("RELAIS_FENCE", "65537")].into_iter()).unwrap()
    }

    #[test]
    fn a_tagged_orphan_is_killed_when_its_job_ends() {
        let mut orphans = Orphans::default();
        orphans.started(1, Some(tag("a")));
        orphans.started(2, Some(tag("b")));
        orphans.add(100, Some(&tag("a")), || false);
        assert_eq!(orphans.to_kill(|t| t <= 2, Some(1)), [0; 0]);
        orphans.ended(1, Some(tag("a")));
        assert_eq!(orphans.to_kill(|t| t == 2, Some(2)), [100]);
        assert!(orphans.has_any_of(1));
        orphans.add(101, Some(&tag("a")), || false);
        assert_eq!(orphans.to_kill(|t| t == 2, Some(2)), [100, 101]);
        orphans.remove(100);
        orphans.remove(101);
        assert!(!orphans.has_any_of(1));
    }

    #[test]
    fn an_untagged_orphan_is_killed_when_all_possible_jobs_have_ended() {
        let mut orphans = Orphans::default();
        orphans.started(1, Some(tag("a")));
        orphans.started(2, Some(tag("b")));
        orphans.add(100, None, || false);
        orphans.started(3, Some(tag("c")));
        assert!(orphans.to_kill(|t| t != 1, Some(2)).is_empty());
        assert_eq!(orphans.to_kill(|t| t == 3, Some(3)), [100]);
        assert_eq!(orphans.to_kill(|_| false, None), [100]);
    }

    #[test]
    fn the_orphans_of_a_released_job_go_on() {
        let mut orphans = Orphans::default();
        orphans.started(1, Some(tag("a")));
        orphans.started(2, Some(tag("b")));
        orphans.add(100, Some(&tag("a")), || true);
        orphans.add(101, None, || false);
        orphans.add(102, Some(&tag("b")), || true);
        assert!(!orphans.is_released(100), "its job is running");
        orphans.released(1, Some(&tag("a")));
        orphans.add(103, Some(&tag("a")), || true);
        assert!([100, 101, 103].into_iter().all(|pid| orphans.is_released(pid)));
        orphans.ended(2, Some(tag("b")));
        assert_eq!(orphans.to_kill(|_| false, None), [102], "the other job was stopped");
    }

    #[test]
    fn the_number_of_remembered_tags_is_limited() {
        let mut orphans = Orphans::default();
        for n in 0..10_000u64 {
            orphans.started(n, Some(tag(&n.to_string())));
            orphans.ended(n, Some(tag(&n.to_string())));
        }
        assert_eq!(orphans.ended.len(), ENDED_TAGS_MAX);
        assert_eq!(orphans.ended_order.len(), ENDED_TAGS_MAX);
        assert!(orphans.running.is_empty());
    }
}
