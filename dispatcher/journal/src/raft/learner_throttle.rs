//! Limits how often a leader sends to a learner.
//!
//! Nobody waits for a learner, since it does not count for a majority. But openraft sends it each entry and each
//! heartbeat separately, as to a voter. With sixty workers as learners, this would cost the leader more than all jobs
//! together. So entries for a learner are collected for a short time, which grows with the number of learners, and
//! heartbeats without new information are delayed.
//!
//! Voters are never delayed. A learner that is far behind is only delayed in proportion to its own response time.

use crate::raft::status::JournalStatus;
use crate::type_config::TypeConfig;
use openraft::raft::AppendEntriesRequest;
use relais_protocol::ids::{Index, RaftId};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long entries for a learner are collected, for each learner of the journal.
const COLLECT_PER_LEARNER: Duration = Duration::from_millis(2);
/// The maximum of that time.
const COLLECT_MAX: Duration = Duration::from_millis(150);
/// After each request, the learner gets a pause of this many times its response time. It may share its machine with
/// voters, or be short of CPU time. Replication to it must not slow down jobs.
const PAUSE_FACTOR: u32 = 3;
/// The maximum of response time and pause together.
const CYCLE_MAX: Duration = Duration::from_millis(1_500);
/// A learner that lacks more entries than this gets them without the collecting delay.
const BEHIND: u64 = 64;
/// How long a heartbeat without new information is delayed.
const HEARTBEAT_DELAY: Duration = Duration::from_secs(1);

/// Decides when to send to one peer.
pub(crate) struct LearnerThrottle {
    to: RaftId,
    status: watch::Receiver<JournalStatus>,
    /// The commit index in the last request, if the peer got it.
    sent_commit: Option<Option<u64>>,
}

impl LearnerThrottle {
    /// A throttle for the peer `to`. `status` is the status of the local journal.
    pub(crate) fn new(to: RaftId, status: watch::Receiver<JournalStatus>) -> Self {
        Self { to, status, sent_commit: None }
    }

    /// Returns whether the peer votes, and so is never delayed.
    pub(crate) fn is_voter(&self) -> bool {
        self.status.borrow().voters.contains(&self.to)
    }

    /// Waits before a request is sent. May be dropped at any time.
    pub(crate) async fn before(&mut self, request: &AppendEntriesRequest<TypeConfig>) {
        let commit = request.leader_commit.map(|at| at.index);
        if request.entries.is_empty() && self.sent_commit == Some(commit) {
            let (to, progress) = (self.to, progress(&self.status.borrow()));
            let news = |now: &JournalStatus| now.voters.contains(&to) || self::progress(now) != progress;
            // After this time, the heartbeat is sent anyway.
            let _ = timeout(HEARTBEAT_DELAY, self.status.wait_for(news)).await;
        }
        self.sent_commit = Some(commit);
    }

    /// Returns how long to wait after a request was answered. `last` is the index of its last entry, and `took` is the response time.
    pub(crate) fn pause(&self, last: u64, took: Duration) -> Duration {
        let status = self.status.borrow();
        if status.voters.contains(&self.to) {
            return Duration::ZERO;
        }
        let pause = took.saturating_mul(PAUSE_FACTOR).min(CYCLE_MAX.saturating_sub(took));
        if status.last_log.is_some_and(|end| end.index > last.saturating_add(BEHIND)) {
            // After a takeover, all data is on one disk until the other node has caught up.
            let works_alone = status.fork.is_some() && status.voters.len() == 1;
            return if works_alone { Duration::ZERO } else { pause };
        }
        let learners = u32::try_from(status.learners.len()).unwrap_or(u32::MAX);
        let collect = COLLECT_PER_LEARNER.saturating_mul(learners).min(COLLECT_MAX);
        // Vary the delay between the learners, so that they don't all wake up at the same time.
        let spread = collect * (self.to.node().0.wrapping_mul(37) % 64) / 64;
        pause.max(collect / 2 + spread)
    }

    /// Records that the last request has failed, so that it is unknown what the peer got.
    pub(crate) fn failed(&mut self) {
        self.sent_commit = None;
    }
}

fn progress(status: &JournalStatus) -> (Option<u64>, Option<Index>) {
    (status.last_log.map(|end| end.index), status.committed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogPosition, Vote, log_id};
    use futures::FutureExt;

    const VOTER: RaftId = RaftId(1);
    const LEARNER: RaftId = RaftId(64 << 32);

    fn status(last: u64) -> JournalStatus {
        JournalStatus {
            last_log: Some(LogPosition { term: 1, leader: VOTER, index: last }),
            voters: [VOTER].into(),
            learners: [LEARNER].into(),
            ..JournalStatus::default()
        }
    }

    fn heartbeat(commit: u64) -> AppendEntriesRequest<TypeConfig> {
        let at = log_id(1, 1, commit);
        AppendEntriesRequest { vote: Vote::new(1, 1), prev_log_id: None, entries: Vec::new(), leader_commit: Some(at) }
    }

    #[tokio::test]
    async fn only_redundant_heartbeats_to_learners_are_delayed() {
        let (tell, seen) = watch::channel(status(5));
        let (mut learner, mut voter) = (LearnerThrottle::new(LEARNER, seen.clone()), LearnerThrottle::new(VOTER, seen));
        for commit in [5, 6] {
            assert_eq!(learner.before(&heartbeat(commit)).now_or_never(), Some(()), "it says something new");
        }
        for _ in 0..3 {
            assert_eq!(voter.before(&heartbeat(6)).now_or_never(), Some(()), "a voter's");
        }
        let request = heartbeat(6);
        let mut waits = Box::pin(learner.before(&request));
        assert_eq!((&mut waits).now_or_never(), None, "nothing new");
        tell.send_replace(status(6));
        assert_eq!((&mut waits).now_or_never(), Some(()), "there is an entry");
        drop(waits);
        learner.failed();
        assert_eq!(learner.before(&request).now_or_never(), Some(()), "it may not have come");
    }

    #[test]
    fn entries_for_a_learner_are_collected_unless_it_is_behind() {
        let (_tell, seen) = watch::channel(status(500));
        let (learner, voter) = (LearnerThrottle::new(LEARNER, seen.clone()), LearnerThrottle::new(VOTER, seen));
        let quick = Duration::from_micros(100);
        assert_eq!(voter.pause(500, quick), Duration::ZERO);
        let collects = learner.pause(500, quick);
        assert!(collects >= COLLECT_PER_LEARNER / 2 && collects < COLLECT_PER_LEARNER * 2, "{collects:?}");
        assert_eq!(learner.pause(100, quick), quick * PAUSE_FACTOR, "behind");
        let slow = CYCLE_MAX - Duration::from_millis(10);
        assert_eq!(learner.pause(500, slow), Duration::from_millis(10), "its call must not be late for all that");
    }
}
