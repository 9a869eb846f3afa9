//! Tests of the takeover logic with one node, its clock, and heartbeats.

use super::*;
use relais_protocol::ids::{DispatcherTerm, Epoch, Incarnation};
use relais_protocol::message::LogPosition;

const PEER: NodeId = NodeId(2);

struct Node {
    rule: TakeoverRule,
    now: u64,
    journal: JournalProgress,
    effects: Vec<Effect>,
}

impl Node {
    fn new(takeover: TakeoverPolicy) -> Self {
        Self::with(NodeId(1), PEER, takeover)
    }

    fn with(me: NodeId, peer: NodeId, takeover: TakeoverPolicy) -> Self {
        let mut rule = TakeoverRule::new(TakeoverConfig::default(), me, Mono(0));
        rule.terms(TakeoverSettings { takeover, after_ms: 3_000 });
        let journal = JournalProgress { voters: [me, peer].into(), ..JournalProgress::default() };
        rule.journal(Mono(0), journal.clone());
        Self { rule, now: 0, journal, effects: Vec::new() }
    }

    fn run(&mut self, ms: u64) -> &mut Self {
        for _ in 0..ms / 100 {
            self.now += 100;
            self.effects.extend(self.rule.tick(Mono(self.now)));
        }
        self
    }

    fn hear(&mut self, change: impl FnOnce(&mut Heartbeat)) -> &mut Self {
        let from = self.journal.voters.iter().copied().find(|node| *node != self.rule.me).unwrap_or(PEER);
        let mut heartbeat = Heartbeat {
            from,
            incarnation: Incarnation(1),
            dispatcher_term: DispatcherTerm { generation: self.journal.generation, epoch: Epoch(4) },
            dispatcher: false,
            goodbye: false,
            voter: true,
            ready: true,
            last_log: LogPosition::new(1, 9),
            hears: None,
        };
        change(&mut heartbeat);
        self.rule.heartbeat(Mono(self.now), &heartbeat);
        self
    }

    fn waits(&self) -> Option<WaitReason> {
        self.rule.waits(Mono(self.now))
    }
}

fn take(generation: u64, silent_since: u64) -> Effect {
    Effect::TakeOver { peer: PEER, generation: Generation(generation), silent_since: Mono(silent_since) }
}

#[test]
fn a_node_takes_over_once_after_its_peer_was_silent_for_long_enough() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.run(100).hear(|_| ()).run(2_900);
    assert_eq!((node.effects.len(), node.waits()), (0, Some(WaitReason::Silence { peer: PEER, after_ms: 3_000 })));
    node.run(2_000);
    assert_eq!(node.effects, [take(1, 100)]);
    assert_eq!(node.waits(), Some(WaitReason::TakingOver(PEER)));
    node.journal =
        JournalProgress { voters: [NodeId(1)].into(), generation: Generation(1), ..JournalProgress::default() };
    node.rule.journal(Mono(node.now), node.journal.clone());
    node.run(9_000);
    assert_eq!((node.effects.len(), node.waits()), (1, None), "a node without a peer does not wait");
}

#[test]
fn a_restarted_node_waits_and_shows_the_recovery_command() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.run(60_000);
    assert_eq!((node.effects.len(), node.waits()), (0, Some(WaitReason::NeverSeen(PEER))));
    let told = node.waits().unwrap().message("n2").to_string();
    assert!(told.contains("relais cluster recover --lost n2"), "{told}");
}

#[test]
fn a_leader_counts_its_peer_as_seen() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.journal.leads = true;
    node.rule.journal(Mono(0), node.journal.clone());
    node.run(3_000);
    assert_eq!(node.effects, [take(1, 0)]);
}

#[test]
fn a_pause_of_this_process_does_not_count_as_silence() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.run(100).hear(|_| ()).run(1_000);
    node.now += 60_000;
    node.run(2_900);
    assert_eq!(node.effects, []);
    node.run(300);
    assert_eq!(node.effects, [take(1, 61_200)]);
}

#[test]
fn no_takeover_if_the_setting_is_off() {
    let mut node = Node::new(TakeoverPolicy::Off);
    node.hear(|_| ()).run(60_000);
    assert_eq!((node.effects.len(), node.waits()), (0, Some(WaitReason::Off(PEER))));
    assert!(node.waits().unwrap().message("n2").to_string().contains("`off`"));
}

#[test]
fn heartbeats_from_before_the_cluster_was_a_pair_count() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.journal.voters = [PEER].into();
    node.rule.journal(Mono(0), node.journal.clone());
    node.hear(|heartbeat| heartbeat.from = PEER).run(500);
    node.journal.voters = [NodeId(1), PEER].into();
    node.rule.journal(Mono(node.now), node.journal.clone());
    node.run(2_900);
    assert_eq!(node.effects, [], "silence is measured from when they became a pair");
    node.run(200);
    assert_eq!(node.effects, [take(1, 500)]);
}

#[test]
fn a_stale_node_never_takes_over_from_a_peer_that_continued_alone() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.hear(|_| ()).run(1_000);
    node.hear(|heartbeat| heartbeat.dispatcher_term.generation = Generation(2)).run(10_000);
    assert_eq!((node.effects.len(), node.waits()), (0, Some(WaitReason::LeftBehind(PEER))));
}

#[test]
fn a_peer_without_its_journal_counts_as_lost() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.hear(|_| ());
    for _ in 0..40 {
        node.run(100).hear(|heartbeat| heartbeat.voter = false);
    }
    assert_eq!(node.effects, [take(1, 0)]);
}

#[test]
fn a_node_waits_while_its_peer_shuts_down() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.hear(|_| ());
    node.rule.stopping(true);
    node.run(9_000);
    assert_eq!((node.effects.len(), node.waits()), (0, Some(WaitReason::Stopping(PEER))));
    node.rule.stopping(false);
    node.run(100);
    assert_eq!(node.effects.len(), 1, "if the shutdown fails, the peer counts as lost");
}

#[test]
fn the_tie_break_is_checked_first_and_again_after_a_refusal() {
    let tiebreak = TakeoverPolicy::TieBreak("gw:22".to_owned());
    let mut node = Node::new(tiebreak.clone());
    node.hear(|_| ()).run(3_500);
    assert_eq!(node.effects, [Effect::Check(PEER, tiebreak.clone())]);
    let no = node.rule.checked(Mono(node.now), Err("gw:22 did not answer".to_owned()));
    assert_eq!((no, node.waits()), (None, Some(WaitReason::Refused(PEER, "gw:22 did not answer".to_owned()))));
    node.run(1_000);
    assert_eq!(node.effects.len(), 2);
    assert_eq!(node.rule.checked(Mono(node.now), Ok(())), Some(take(1, 0)));
}

#[test]
fn a_passed_check_is_ignored_if_the_peer_has_returned() {
    let mut node = Node::new(TakeoverPolicy::Fence("true".to_owned()));
    node.hear(|_| ()).run(3_500).hear(|_| ());
    assert_eq!(node.rule.checked(Mono(node.now), Ok(())), None);
}

#[test]
fn failed_takeovers_are_retried() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.hear(|_| ()).run(3_000);
    node.rule.failed(Mono(node.now), "the disk".to_owned());
    assert_eq!(node.waits(), Some(WaitReason::Failed(PEER, "the disk".to_owned())));
    node.run(1_000);
    assert_eq!(node.effects, [take(1, 0), take(1, 0)]);
}

#[test]
fn no_takeover_with_three_voters_or_a_witness() {
    for change in [
        |journal: &mut JournalProgress| journal.voters = [1, 2, 3].map(NodeId).into(),
        |journal: &mut JournalProgress| journal.voters = [1].map(NodeId).into(),
        |journal: &mut JournalProgress| journal.voters = [2, 3].map(NodeId).into(),
        |journal: &mut JournalProgress| journal.has_witness = true,
    ] {
        let mut node = Node::new(TakeoverPolicy::Available);
        node.hear(|_| ());
        change(&mut node.journal);
        node.rule.journal(Mono(0), node.journal.clone());
        node.run(60_000);
        assert_eq!((node.effects.len(), node.waits()), (0, None), "{:?}", node.journal);
    }
}

#[test]
fn during_a_change_of_voters_only_the_leader_takes_over() {
    for leads in [false, true] {
        let mut node = Node::new(TakeoverPolicy::Available);
        node.hear(|_| ());
        (node.journal.is_joint, node.journal.leads) = (true, leads);
        node.rule.journal(Mono(0), node.journal.clone());
        node.run(4_000);
        assert_eq!(node.effects.len(), usize::from(leads));
    }
}

#[test]
fn a_survivor_that_gave_way_takes_over_again_with_a_higher_generation() {
    let mut node = Node::new(TakeoverPolicy::Available);
    node.journal =
        JournalProgress { voters: [NodeId(1)].into(), generation: Generation(3), ..JournalProgress::default() };
    node.rule.journal(Mono(0), node.journal.clone());
    node.hear(|heartbeat| {
        heartbeat.dispatcher_term.generation = Generation(4);
        heartbeat.dispatcher = true;
    });
    node.run(2_900);
    assert_eq!(node.effects, []);
    node.run(200);
    assert_eq!(node.effects, [take(5, 0)]);
}

#[test]
fn both_sides_always_have_different_generations() {
    for highest in 0..50 {
        let (low, high) = (NodeId(3), NodeId(8));
        let odd = next_generation(low, high, Generation(highest)).0;
        let even = next_generation(high, low, Generation(highest)).0;
        assert_eq!((odd % 2, even % 2), (1, 0));
        assert!(odd > highest && even > highest && odd <= highest + 2 && even <= highest + 2);
    }
}
