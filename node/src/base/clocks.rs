//! Compares the wall clocks of the nodes and reports the wrong ones.
//!
//! ```text
//!   own time of the request ──┐            ┌── time of the other node
//!                             ▼            ▼
//!   offset = theirs − (own time of the request + half of the round trip)
//! ```
//!
//! With three clocks or more, a clock is wrong if it is off the median (of the voters, if there are three of them).
//! With two clocks it is not known which one is wrong. Leases and elections use the monotonic clock, but timestamps and
//! schedules use the wall clock. So a node with a wrong clock is [unfit](crate::base::fitness).

use crate::base::node::Node;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use relais_core::dispatcher::{ClockStatus, Input, Now};
use relais_core::ledger::TOLERANCE_MS;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Control, ControlAnswer};
use relais_protocol::time::{Mono, UnixMs, duration_text};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Interval between comparisons.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// The same until the first result, at most this many times: a new dispatcher may wait for it.
const FIRST_ASK_INTERVAL: Duration = Duration::from_millis(100);
const FIRST_ROUNDS: u64 = 50;
/// The number of non-voters that are asked at once. If there are more, they take turns. Voters are always asked.
const NON_VOTERS_AT_ONCE: usize = 4;
/// A non-voter compares less often by this factor, because it checks only its own clock.
const NON_VOTER_FACTOR: u64 = 5;
/// Time for an answer.
const ASK_LIMIT: Duration = Duration::from_secs(1);
/// A slower answer than this is not used, in ms: it could be off by half of that time.
const EXACT_ANSWER_MS: u64 = 1_500;
/// A clock that is off by more than this is wrong.
const SKEW_MAX_MS: u64 = 2_000;
/// How long an answer is used, in addition to the time until the node's next turn.
const ANSWER_AGE_MAX_MS: u64 = 10_000;
/// How long the API shows that the cluster's time was wrong.
const WARNING_MS: u64 = 24 * 3_600_000;
/// How often a wrong clock is logged.
const LOG_INTERVAL_MS: u64 = 60_000;

/// The error of a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Skew {
    /// How far it is ahead, in ms; negative if it is behind.
    pub(crate) ahead_ms: i64,
    /// Whether it was compared with the median of at least three clocks, and not with only one other clock.
    pub(crate) is_median: bool,
}

/// Compares the wall clock with those of other nodes.
pub(crate) struct Clocks {
    node: Arc<Node>,
    offsets: Offsets,
}

/// The differences between the clocks.
#[derive(Default)]
struct Offsets {
    /// For each node, how far its wall clock is ahead of the local monotonic clock, in ms, and when that was measured.
    /// So it remains right if the local wall clock is set.
    by_node: Mutex<BTreeMap<NodeId, (i64, Mono)>>,
    logged: Mutex<BTreeMap<NodeId, Mono>>,
    /// The time until each node has had its turn, in ms.
    turn_ms: AtomicU64,
}

impl Skew {
    fn message(self) -> String {
        let seconds = self.ahead_ms.unsigned_abs() as f64 / 1e3;
        let way = if self.ahead_ms < 0 { "behind" } else { "ahead of" };
        let whom = if self.is_median { "the cluster's median" } else { "the other node's" };
        format!(
            "its clock is {seconds:.1} s {way} {whom}; correct it, for example with NTP, because timestamps and schedules \
             depend on it"
        )
    }
}

/// Returns the wrong clocks. `offsets` says how far each other clock is ahead of the local one.
fn find_wrong(me: NodeId, offsets: &BTreeMap<NodeId, i64>, voters: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Skew> {
    let mut all: Vec<(NodeId, i64)> = offsets.iter().map(|(node, ahead)| (*node, *ahead)).collect();
    let is_median = all.len() >= 2;
    if is_median {
        all.push((me, 0));
    }
    let of_voters: Vec<i64> = all.iter().filter(|(node, _)| voters.contains(node)).map(|(_, ahead)| *ahead).collect();
    let of_all = all.iter().map(|(_, ahead)| *ahead).collect();
    let mut sorted = if of_voters.len() >= 3 { of_voters } else { of_all };
    sorted.sort_unstable();
    // Of an even number, take the lower one of the two in the middle, so that all nodes agree.
    let median = if is_median { sorted[(sorted.len() - 1) / 2] } else { 0 };
    let skews = all.into_iter().map(|(node, ahead)| (node, Skew { ahead_ms: ahead - median, is_median }));
    skews.filter(|(_, skew)| skew.ahead_ms.unsigned_abs() > SKEW_MAX_MS).collect()
}

/// Returns the status of the local clock for the dispatcher; `None` if nothing new is known. The clock is right if a
/// majority of the voters agree with it. To call it wrong takes three clocks.
fn clock_status(
    me: NodeId,
    now: Now,
    offsets: &BTreeMap<NodeId, i64>,
    voters: &BTreeSet<NodeId>,
) -> Option<ClockStatus> {
    if voters.is_empty() {
        return None;
    }
    if voters.len() < 3 {
        return Some(ClockStatus::Right(now));
    }
    let known = offsets.iter().filter(|(node, _)| voters.contains(node));
    let known: BTreeMap<NodeId, i64> = known.map(|(node, ahead)| (*node, *ahead)).collect();
    let compared = known.len() + usize::from(voters.contains(&me));
    if compared * 2 <= voters.len() {
        return None;
    }
    if known.values().all(|ahead| ahead.unsigned_abs() <= SKEW_MAX_MS) {
        return Some(ClockStatus::Right(now));
    }
    if compared < 3 {
        return None;
    }
    let is_wrong = find_wrong(me, &known, voters).contains_key(&me);
    Some(if is_wrong { ClockStatus::Wrong } else { ClockStatus::Right(now) })
}

/// Returns how far the wall clock is ahead of the monotonic clock.
fn lead(now: Now) -> i64 {
    let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    signed(now.unix.0) - signed(now.mono.0)
}

impl Offsets {
    fn record(&self, node: NodeId, ahead_ms: i64, asked: Now) {
        self.by_node.lock().insert(node, (ahead_ms.saturating_add(lead(asked)), asked.mono));
    }

    /// Returns how far the other clocks are ahead of the local one.
    fn now(&self, now: Now) -> BTreeMap<NodeId, i64> {
        let mut offsets = self.by_node.lock();
        let age_max_ms = ANSWER_AGE_MAX_MS + self.turn_ms.load(Ordering::Relaxed);
        offsets.retain(|_, (_, at)| now.mono.since(*at) < age_max_ms);
        offsets.iter().map(|(node, (ahead, _))| (*node, ahead.saturating_sub(lead(now)))).collect()
    }

    /// Whether to log a wrong clock now.
    fn is_due(&self, node: NodeId, now: Mono) -> bool {
        let mut logged = self.logged.lock();
        let due = logged.get(&node).is_none_or(|at| now.since(*at) >= LOG_INTERVAL_MS);
        if due {
            logged.insert(node, now);
        }
        due
    }
}

/// Returns the next nodes after `last`, by id, and starts over at the lowest one. Updates `last`.
fn in_turn(nodes: &[NodeId], last: &mut NodeId) -> Vec<NodeId> {
    let mut sorted = nodes.to_vec();
    sorted.sort_unstable();
    let first = sorted.partition_point(|node| node <= last);
    sorted.rotate_left(first);
    sorted.truncate(NON_VOTERS_AT_ONCE);
    *last = sorted.last().copied().unwrap_or(*last);
    sorted
}

/// Returns how far `theirs` was ahead of `own`, which was read when the request was sent.
fn ahead(own: UnixMs, round_trip_ms: u64, theirs: UnixMs) -> i64 {
    let own = own.plus(round_trip_ms / 2);
    let apart = i64::try_from(own.0.abs_diff(theirs.0)).unwrap_or(i64::MAX);
    if theirs < own { -apart } else { apart }
}

/// Writes the error of a clock in whole seconds. It is not known more exactly.
fn rounded_text(ms: u64) -> String {
    duration_text(ms.saturating_add(500) / 1_000 * 1_000)
}

impl Clocks {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node, offsets: Offsets::default() })
    }

    /// Compares the wall clocks, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut asked_last, mut is_compared) = (NodeId(0), false);
        for round in 0..=u64::MAX {
            if is_compared || round >= FIRST_ROUNDS {
                self.node.next_tick(ASK_INTERVAL).await;
            } else {
                tokio::time::sleep(FIRST_ASK_INTERVAL).await;
            }
            if self.node.election.view().is_non_voter() && round % NON_VOTER_FACTOR != 0 {
                continue;
            }
            let began = self.now();
            let asked = self.next_to_ask(&mut asked_last).into_iter().map(|node| self.ask_time(node));
            let mut answers: FuturesUnordered<_> = asked.collect();
            while answers.next().await.is_some() {
                // A new dispatcher waits for the first status. It must not wait for the answer of the dead one.
                is_compared = is_compared || self.report_status(began);
            }
            is_compared |= self.report_status(began);
            let now = self.node.clock.mono();
            for (node, skew) in self.skews() {
                if self.offsets.is_due(node, now) {
                    let name = self.node.name_of(node);
                    tracing::warn!(node = %name, "a node has the wrong time: {}", skew.message());
                }
            }
        }
    }

    /// Tells the dispatcher whether the clock was right at `began`, before the comparison. Returns `false` if the answers
    /// don't decide that.
    fn report_status(&self, began: Now) -> bool {
        let voters = self.node.election.view().voters.clone();
        let Some(status) = clock_status(self.node.id, began, &self.offsets.now(began), &voters) else { return false };
        self.node.dispatcher.input(Input::Clock(status));
        true
    }

    /// Returns all connected voters, and those of the other nodes whose turn it is.
    fn next_to_ask(&self, last: &mut NodeId) -> Vec<NodeId> {
        let connected = self.node.transport().map(|net| net.connected()).unwrap_or_default();
        let view = self.node.election.view();
        let (mut chosen, others): (Vec<_>, Vec<_>) = connected.into_iter().partition(|node| view.voters.contains(node));
        let rounds = if view.is_non_voter() { NON_VOTER_FACTOR } else { 1 };
        let turns = others.len().div_ceil(NON_VOTERS_AT_ONCE).saturating_sub(1) as u64;
        self.offsets.turn_ms.store(turns * rounds * ASK_INTERVAL.as_millis() as u64, Ordering::Relaxed);
        chosen.extend(in_turn(&others, last));
        chosen
    }

    async fn ask_time(&self, node: NodeId) {
        let asked = self.now();
        if let Ok(ControlAnswer::Time(theirs)) = self.node.control(node, &Control::Time, ASK_LIMIT).await {
            let took_ms = self.node.clock.mono().since(asked.mono);
            if took_ms <= EXACT_ANSWER_MS {
                self.offsets.record(node, ahead(asked.unix, took_ms, theirs), asked);
            }
        }
    }

    fn now(&self) -> Now {
        Now { mono: self.node.clock.mono(), unix: self.node.clock.unix() }
    }

    fn skews(&self) -> BTreeMap<NodeId, Skew> {
        find_wrong(self.node.id, &self.offsets.now(self.now()), &self.node.election.view().voters)
    }

    /// Explains the error of the local clock, if it is off the median of at least three.
    pub(crate) fn why_own_is_wrong(&self) -> Option<String> {
        self.skews().remove(&self.node.id).filter(|skew| skew.is_median).map(Skew::message)
    }

    /// Returns a warning if the cluster's time is wrong, or was within the last day.
    pub(crate) fn cluster_time_warning(&self) -> Option<String> {
        let now = self.node.clock.unix();
        let (time, correction) = {
            let ledger = self.node.ledger.read();
            (ledger.now(), ledger.clock_correction())
        };
        let ahead_ms = time.since(now);
        if ahead_ms > TOLERANCE_MS {
            return Some(format!(
                "the cluster's time is {} ahead of this node's clock: if this node's clock is right, wait for the \
                 cluster's time to be corrected; otherwise fix the clock, for example with NTP",
                rounded_text(ahead_ms)
            ));
        }
        let correction = correction.filter(|correction| now.since(correction.to) < WARNING_MS)?;
        Some(format!(
            "the cluster's time was {} ahead and was corrected at {}; jobs that became due before the correction ran too \
             early. Make sure that all machines synchronise their clocks with NTP",
            rounded_text(correction.error.ms),
            correction.to
        ))
    }

    /// Describes each wrong clock.
    pub(crate) fn wrong_clocks(&self) -> BTreeMap<NodeId, String> {
        self.skews().into_iter().map(|(node, skew)| (node, skew.message())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong_of(me: u32, offsets: &[(u32, i64)]) -> Vec<(u32, i64)> {
        let offsets = offsets.iter().map(|(node, ahead)| (NodeId(*node), *ahead)).collect();
        find_wrong(NodeId(me), &offsets, &BTreeSet::new())
            .into_iter()
            .map(|(node, skew)| (node.0, skew.ahead_ms))
            .collect()
    }

    #[test]
    fn all_nodes_agree_which_clock_is_wrong() {
        assert_eq!(wrong_of(1, &[(2, 5), (3, 3_600_000)]), [(3, 3_599_995)]);
        assert_eq!(wrong_of(3, &[(1, -3_600_000), (2, -3_599_995)]), [(3, 3_599_995)]);
        assert_eq!(wrong_of(1, &[(2, 2_000), (3, -1_999)]), []);
        assert_eq!(wrong_of(1, &[(2, -2_500)]), [(2, -2_500)], "of two, the other one differs");
        assert_eq!(wrong_of(1, &[]), []);
    }

    fn at(mono: u64, unix: u64) -> Now {
        Now { mono: Mono(mono), unix: UnixMs(unix) }
    }

    #[test]
    fn if_there_are_many_nodes_the_clocks_of_the_voters_decide() {
        let offsets = [(2, 0), (3, 0), (4, 9_000), (5, 9_000), (6, 9_000), (7, 9_000)];
        let offsets = offsets.map(|(node, ahead)| (NodeId(node), ahead)).into();
        let wrong = find_wrong(NodeId(1), &offsets, &[1, 2, 3].map(NodeId).into());
        assert_eq!(wrong.into_keys().collect::<Vec<_>>(), [4, 5, 6, 7].map(NodeId));
    }

    #[test]
    fn the_dispatcher_gets_a_status_only_if_it_is_certain() {
        let now = at(5, 50_000);
        let right = Some(ClockStatus::Right(now));
        let status = |voters: &[u32], offsets: &[(u32, i64)]| {
            let offsets = offsets.iter().map(|(node, ahead)| (NodeId(*node), *ahead)).collect();
            clock_status(NodeId(1), now, &offsets, &voters.iter().copied().map(NodeId).collect())
        };
        assert_eq!(status(&[], &[]), None);
        assert_eq!((status(&[1], &[]), status(&[1, 2], &[(2, 9_000)])), (right, right), "two clocks are not enough");
        assert_eq!(status(&[1, 2, 3], &[]), None, "no node was asked yet");
        assert_eq!(status(&[1, 2, 3], &[(2, 100)]), right);
        assert_eq!(status(&[1, 2, 3], &[(2, 9_000)]), None, "the third clock decides");
        assert_eq!(status(&[1, 2, 3], &[(2, 9_000), (3, 8_900)]), Some(ClockStatus::Wrong));
        assert_eq!(status(&[1, 2, 3], &[(2, 9_000), (3, 10)]), right);
        assert_eq!(status(&[1, 2, 3], &[(2, 0), (9, 9_000), (8, 9_000)]), right, "only voters are asked");
        assert_eq!(status(&[2, 3, 4], &[(2, 9_000)]), None);
    }

    #[test]
    fn non_voters_take_turns() {
        let nodes: Vec<NodeId> = [9, 2, 3, 5, 7, 4].map(NodeId).into();
        let mut last = NodeId(0);
        let mut next = || in_turn(&nodes, &mut last).into_iter().map(|node| node.0).collect::<Vec<_>>();
        assert_eq!([next(), next(), next()], [[2, 3, 4, 5], [7, 9, 2, 3], [4, 5, 7, 9]]);
        assert_eq!(in_turn(&[], &mut last), []);
        assert_eq!(in_turn(&nodes[..2], &mut NodeId(9)), [2, 9].map(NodeId));
    }

    #[test]
    fn a_warning_rounds_the_error_of_a_clock() {
        assert_eq!([3_599_999, 3_600_002, 5_600].map(rounded_text), ["1h", "1h", "6s"]);
    }

    #[test]
    fn half_of_the_round_trip_is_added() {
        assert_eq!(ahead(UnixMs(1_000), 100, UnixMs(1_050)), 0);
        assert_eq!(ahead(UnixMs(1_000), 100, UnixMs(950)), -100);
    }

    #[test]
    fn old_answers_expire_and_warnings_are_not_repeated() {
        let offsets = Offsets::default();
        offsets.record(NodeId(2), 9_000, at(0, 50_000));
        assert_eq!(offsets.now(at(9_000, 59_000)), BTreeMap::from([(NodeId(2), 9_000)]));
        // The local clock is set meanwhile.
        assert_eq!(offsets.now(at(9_000, 69_000)), BTreeMap::from([(NodeId(2), -1_000)]));
        assert_eq!(offsets.now(at(10_000, 60_000)).len(), 0);
        assert!(offsets.is_due(NodeId(2), Mono(0)) && !offsets.is_due(NodeId(2), Mono(59_000)));
        assert!(offsets.is_due(NodeId(2), Mono(60_000)));
    }
}
