//! Tests of elections with three nodes on one clock. The test passes heartbeats and messages between them.

mod histories;
mod promised_votes;
mod slow_disks;
mod two_leaders;
mod unfit_voters;

use super::*;
use relais_protocol::ids::{Epoch, Incarnation, RaftId};
use relais_protocol::message::{Heartbeat, PreVoteReply, PreVoteRequest, Verdict};

/// Returns the ids of the first journals of these nodes.
fn journals(nodes: impl IntoIterator<Item = u32>) -> BTreeSet<RaftId> {
    nodes.into_iter().map(|node| RaftId::new(NodeId(node), 1)).collect()
}

/// Returns the first request of a candidate with this log, in a cluster with five voters.
fn asked_by(candidate: u32, last_log: LogPosition) -> PreVoteRequest {
    PreVoteRequest {
        candidate: NodeId(candidate),
        round: 1,
        last_log,
        dispatcher_term: DispatcherTerm::default(),
        journals: journals(1..=5),
    }
}

/// Three elections, and a journal in which a candidate wins at once if a majority is running.
struct World {
    now: u64,
    nodes: BTreeMap<NodeId, Election>,
    down: BTreeSet<NodeId>,
    leader: Option<NodeId>,
    dispatcher_term: DispatcherTerm,
    term: u64,
    stands: u32,
    logs: BTreeMap<NodeId, u64>,
    unready: BTreeSet<NodeId>,
    promoted: BTreeSet<NodeId>,
    effects: Vec<(NodeId, Effect)>,
}

impl World {
    fn new() -> Self {
        let ids = [1, 2, 3].map(NodeId);
        let nodes = ids.map(|id| (id, Election::new(ElectionConfig::default(), id, u64::from(id.0), Mono(0))));
        let mut world = Self {
            now: 0,
            nodes: nodes.into(),
            down: BTreeSet::new(),
            leader: None,
            dispatcher_term: DispatcherTerm::default(),
            term: 1,
            stands: 0,
            logs: BTreeMap::new(),
            unready: BTreeSet::new(),
            promoted: BTreeSet::new(),
            effects: Vec::new(),
        };
        for id in ids {
            world.view(id);
        }
        world
    }

    /// Makes the third node a witness.
    fn with_witness() -> Self {
        let mut world = Self::new();
        let config = ElectionConfig { witness: true, ..ElectionConfig::default() };
        world.nodes.insert(NodeId(3), Election::new(config, NodeId(3), 3, Mono(0)));
        world.unready.insert(NodeId(3));
        world.view(NodeId(3));
        world
    }

    fn log(&self, id: NodeId) -> LogPosition {
        LogPosition::new(1, self.logs.get(&id).copied().unwrap_or(5))
    }

    fn view(&mut self, id: NodeId) {
        let view = JournalView {
            leads: self.leader == Some(id),
            term: self.term,
            last_log: self.log(id),
            voters: [1, 2, 3].map(NodeId).into(),
            id: RaftId::new(id, 1),
            journals: journals(1..=3),
            ..JournalView::default()
        };
        self.input(id, Input::Journal(view));
    }

    fn input(&mut self, id: NodeId, input: Input) {
        if self.down.contains(&id) {
            return;
        }
        let now = Mono(self.now);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let effects = node.handle(now, input);
        for effect in effects {
            self.effects.push((id, effect.clone()));
            self.does(id, effect);
        }
    }

    fn does(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::Ask(others, request) => {
                for other in others {
                    self.input(other, Input::Asked(request.clone()));
                }
            }
            Effect::Answer(to, answer) => self.input(to, Input::Answered(answer)),
            Effect::Probe(node) => {
                if self.down.contains(&node) {
                    self.input(id, Input::Gone(node));
                }
            }
            Effect::Stand => {
                self.stands += 1;
                self.term += 1;
                let old = self.leader.replace(id);
                if let Some(old) = old {
                    self.view(old);
                }
                self.view(id);
            }
            Effect::HandOver(candidate) if !self.down.contains(&candidate) => {
                let all = self.log(id).index;
                self.logs.insert(candidate, all);
                self.view(candidate);
                self.input(candidate, Input::StartElection);
            }
            Effect::HandOver(_) => {}
            Effect::Promote => {
                self.promoted.insert(id);
                self.dispatcher_term.epoch = Epoch(self.dispatcher_term.epoch.0 + 1);
                for node in [1, 2, 3].map(NodeId) {
                    self.input(
                        node,
                        Input::Promoted { dispatcher_term: self.dispatcher_term, node: id, ours: node == id },
                    );
                }
            }
            Effect::Resign(_) | Effect::MajorityHeard(_) => {}
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 5 {
            self.now += 5;
            if self.now % 25 == 0 {
                self.beats();
            }
            for id in [1, 2, 3].map(NodeId) {
                self.input(id, Input::Tick);
            }
        }
    }

    fn beats(&mut self) {
        for id in [1, 2, 3].map(NodeId).into_iter().filter(|id| !self.down.contains(id)).collect::<Vec<_>>() {
            let node = &self.nodes[&id];
            let heartbeat = Heartbeat {
                from: id,
                incarnation: Incarnation(1),
                dispatcher_term: node.dispatcher_term(),
                dispatcher: node.leads(),
                goodbye: false,
                voter: true,
                ready: !self.unready.contains(&id) && node.can_dispatch(),
                last_log: self.log(id),
                hears: node.heard_dispatcher(Mono(self.now)),
            };
            for other in [1, 2, 3].map(NodeId) {
                self.input(other, Input::Heartbeat(heartbeat.clone()));
            }
        }
    }

    fn leaders(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(id, n)| n.leads() && !self.down.contains(id)).map(|(id, _)| *id).collect()
    }
}

#[test]
fn a_new_cluster_elects_the_best_node_and_keeps_it() {
    let mut world = World::new();
    world.run(1_000);
    assert_eq!(world.leaders(), [NodeId(3)]);
    let dispatcher_term = world.dispatcher_term;
    world.run(5_000);
    assert_eq!((world.leaders(), world.dispatcher_term, world.stands), (vec![NodeId(3)], dispatcher_term, 1));
}

#[test]
fn a_killed_dispatcher_is_replaced_within_100_ms() {
    let mut world = World::new();
    world.run(1_000);
    world.down.insert(NodeId(3));
    world.run(120);
    assert_eq!(world.leaders(), [NodeId(2)]);
    world.down.clear();
    world.nodes.insert(NodeId(3), Election::new(ElectionConfig::default(), NodeId(3), 3, Mono(world.now)));
    world.view(NodeId(3));
    let dispatcher_term = world.dispatcher_term;
    world.run(3_000);
    assert_eq!((world.leaders(), world.dispatcher_term), (vec![NodeId(2)], dispatcher_term), "sticky");
}

#[test]
fn a_single_false_suspicion_has_no_effect() {
    let mut world = World::new();
    world.run(1_000);
    let dispatcher_term = world.dispatcher_term;
    world.input(NodeId(2), Input::Gone(NodeId(3)));
    world.run(20);
    let asked = world.effects.iter().any(|(id, e)| *id == NodeId(2) && matches!(e, Effect::Ask(..)));
    world.run(500);
    assert_eq!(
        (world.leaders(), world.dispatcher_term, world.stands, asked),
        (vec![NodeId(3)], dispatcher_term, 1, true)
    );
}

#[test]
fn a_dispatcher_resigns_first_after_a_pause() {
    let mut world = World::new();
    world.run(1_000);
    world.now += 10_000;
    let effects = world.nodes.get_mut(&NodeId(3)).unwrap().handle(Mono(world.now), Input::Tick);
    assert!(matches!(effects[..], [Effect::Resign(_)]), "{effects:?}");
    assert!(!world.nodes[&NodeId(3)].leads());
}

#[test]
fn heartbeats_that_waited_behind_a_prevote_request_prove_no_majority() {
    let mut world = World::new();
    world.run(1_000);
    let (now, last_log) = (Mono(world.now + 500), world.log(NodeId(1)));
    let dispatcher = world.nodes.get_mut(&NodeId(3)).unwrap();
    let heartbeat = Heartbeat {
        from: NodeId(1),
        incarnation: Incarnation(1),
        dispatcher_term: dispatcher.dispatcher_term(),
        dispatcher: false,
        goodbye: false,
        voter: true,
        ready: true,
        last_log,
        hears: Some(NodeId(3)),
    };
    let inputs = [Input::Asked(asked_by(1, last_log)), Input::Heartbeat(heartbeat), Input::Tick];
    let effects: Vec<Effect> = inputs.into_iter().flat_map(|input| dispatcher.handle(now, input)).collect();
    assert!(dispatcher.leads() && !effects.contains(&Effect::MajorityHeard(now)), "{effects:?}");
}

#[test]
fn a_late_request_to_take_the_role_starts_no_second_election() {
    let mut world = World::new();
    world.run(1_000);
    let (dispatcher_term, stands) = (world.dispatcher_term, world.stands);
    let dispatcher = world.leaders()[0];
    world.input(dispatcher, Input::StartElection);
    world.run(1_000);
    assert_eq!((world.leaders(), world.dispatcher_term, world.stands), (vec![dispatcher], dispatcher_term, stands));
}

#[test]
fn a_late_heartbeat_of_the_old_dispatcher_causes_no_second_promotion() {
    let mut world = World::new();
    world.run(1_000);
    let (now, last_log, dispatcher_term) = (Mono(world.now), world.log(NodeId(2)), world.dispatcher_term);
    let successor = world.nodes.get_mut(&NodeId(2)).unwrap();
    let elected = JournalView { leads: true, term: world.term + 1, ..successor.journal.clone() };
    assert_eq!(successor.handle(now, Input::Journal(elected)), [Effect::Promote]);
    let late = Heartbeat {
        from: NodeId(3),
        incarnation: Incarnation(1),
        dispatcher_term,
        dispatcher: true,
        goodbye: false,
        voter: true,
        ready: true,
        last_log,
        hears: Some(NodeId(3)),
    };
    assert_eq!(successor.handle(now, Input::Heartbeat(late)), []);
    let slow_commit = now.plus(2_000);
    assert_eq!(successor.handle(slow_commit, Input::Tick), []);
    let dispatcher_term = DispatcherTerm { epoch: Epoch(dispatcher_term.epoch.0 + 1), ..dispatcher_term };
    successor.handle(slow_commit, Input::Promoted { dispatcher_term, node: NodeId(2), ours: true });
    assert!(successor.leads());
}

#[test]
fn promotions_from_earlier_runs_are_ignored() {
    let mut world = World::new();
    world.run(1_000);
    let now = Mono(world.now);
    let mut restarted = Election::new(ElectionConfig::default(), NodeId(3), 3, now);
    let voters = [1, 2, 3].map(NodeId).into();
    let last_log = LogPosition::new(9, 6);
    let view = JournalView { leads: true, term: 9, last_log, voters, ..JournalView::default() };
    assert_eq!(restarted.handle(now, Input::Journal(view)), [Effect::Promote]);
    let dispatcher_term = |epoch| DispatcherTerm { epoch: Epoch(epoch), ..DispatcherTerm::default() };
    let met_again = Input::Promoted { dispatcher_term: dispatcher_term(1), node: NodeId(3), ours: false };
    assert_eq!(restarted.handle(now, met_again), []);
    assert!(!restarted.leads());
    let own = Input::Promoted { dispatcher_term: dispatcher_term(2), node: NodeId(3), ours: true };
    assert_eq!(restarted.handle(now, own), []);
    assert!(restarted.leads());
}

#[test]
fn a_dispatcher_keeps_the_role_after_two_promotions_of_the_same_run() {
    let mut world = World::new();
    world.run(1_000);
    let now = Mono(world.now);
    let leader = world.nodes.get_mut(&NodeId(3)).unwrap();
    let dispatcher_term = DispatcherTerm { epoch: Epoch(world.dispatcher_term.epoch.0 + 1), ..world.dispatcher_term };
    assert_eq!(leader.handle(now, Input::Promoted { dispatcher_term, node: NodeId(3), ours: true }), []);
    assert_eq!((leader.leads(), leader.dispatcher_term()), (true, dispatcher_term));
}

#[test]
fn a_witness_never_stands_if_another_node_can_win() {
    let mut world = World::with_witness();
    world.run(1_000);
    assert_eq!(world.leaders(), [NodeId(2)]);
    world.down.insert(NodeId(2));
    world.run(120);
    assert_eq!(world.leaders(), [NodeId(1)]);
    world.run(2_000);
    assert_eq!((world.leaders(), world.stands), (vec![NodeId(1)], 2), "the witness never stood");
}

#[test]
fn a_witness_with_a_longer_log_hands_over_to_the_other_node() {
    let mut world = World::with_witness();
    world.run(1_000);
    for id in [2, 3].map(NodeId) {
        world.logs.insert(id, 6);
        world.view(id);
    }
    world.down.insert(NodeId(2));
    world.run(700);
    assert_eq!(world.leaders(), [NodeId(1)]);
    assert_eq!(world.log(NodeId(1)).index, 6);
    assert!(world.effects.contains(&(NodeId(3), Effect::HandOver(NodeId(1)))));
    assert!(!world.promoted.contains(&NodeId(3)), "a witness never becomes the dispatcher");
}

#[test]
fn a_witness_waits_if_no_other_node_can_be_the_dispatcher() {
    let mut world = World::with_witness();
    world.run(1_000);
    let stands = world.stands;
    world.unready.insert(NodeId(1));
    world.input(NodeId(1), Input::Ready(false));
    world.logs.insert(NodeId(3), 6);
    world.view(NodeId(3));
    world.down.insert(NodeId(2));
    world.run(3_000);
    assert_eq!((world.leaders(), world.stands), (vec![], stands));
    world.unready.remove(&NodeId(1));
    world.input(NodeId(1), Input::Ready(true));
    world.run(700);
    assert_eq!(world.leaders(), [NodeId(1)]);
}

#[test]
fn ready_voters_are_preferred() {
    let mut world = World::new();
    world.unready.insert(NodeId(3));
    world.input(NodeId(3), Input::Ready(false));
    world.run(1_000);
    assert_eq!(world.leaders(), [NodeId(2)]);
}

#[test]
fn votes_that_arrive_after_a_pause_are_ignored() {
    let mut world = World::new();
    let me = NodeId(3);
    world.now = 1_000;
    let asked = world.nodes.get_mut(&me).unwrap().handle(Mono(1_000), Input::Tick);
    let Some(Effect::Ask(_, request)) = asked.last() else { panic!("{asked:?}") };
    let yes = |from| {
        Input::Answered(PreVoteReply {
            round: request.round,
            from: NodeId(from),
            verdict: Verdict::Yes,
            refuses_votes_ms: 0,
        })
    };
    let node = world.nodes.get_mut(&me).unwrap();
    let late = [node.handle(Mono(9_000), yes(1)), node.handle(Mono(9_000), yes(2))].concat();
    assert!(!late.contains(&Effect::Stand), "{late:?}");
}

#[test]
fn a_change_of_voters_needs_majorities_of_the_old_and_the_new_ones() {
    let sets = vec![[1, 3].map(NodeId).into(), [1, 2, 3].map(NodeId).into()];
    let stands = |yes: &[u32]| {
        let view = JournalView { voters: [1, 2, 3].map(NodeId).into(), sets: sets.clone(), ..JournalView::default() };
        let mut node = Election::new(ElectionConfig::default(), NodeId(3), 3, Mono(0));
        node.handle(Mono(1_000), Input::Journal(view));
        let mut effects = Vec::new();
        for from in yes.iter().copied().map(NodeId) {
            let answer = PreVoteReply { round: 1, from, verdict: Verdict::Yes, refuses_votes_ms: 0 };
            effects.extend(node.handle(Mono(1_001), Input::Answered(answer)));
        }
        effects.contains(&Effect::Stand)
    };
    assert!(!stands(&[2]), "only a majority of the new ones");
    assert!(stands(&[1]), "of both");
    assert!(stands(&[2, 1]), "majorities of both");
}

#[test]
fn candidates_with_a_shorter_log_are_refused() {
    let mut world = World::new();
    world.now = 1_000;
    let request = asked_by(1, LogPosition::new(1, 4));
    let effects = world.nodes.get_mut(&NodeId(2)).unwrap().handle(Mono(1_000), Input::Asked(request));
    let verdict = |effects: &[Effect]| match &effects[0] {
        Effect::Answer(_, answer) => answer.verdict,
        other => panic!("{other:?}"),
    };
    assert_eq!(verdict(&effects), Verdict::LogLonger);
}

#[test]
fn a_restarted_node_with_the_longest_log_can_win_without_knowing_the_term() {
    let mut world = World::new();
    world.run(1_000);
    world.down.insert(NodeId(3));
    world.now += 1_000;
    let request = asked_by(1, LogPosition::new(1, 9));
    let now = Mono(world.now);
    let effects = world.nodes.get_mut(&NodeId(2)).unwrap().handle(now, Input::Asked(request));
    let says = |verdict| effects.iter().any(|e| matches!(e, Effect::Answer(_, answer) if answer.verdict == verdict));
    assert!(says(Verdict::Yes), "{effects:?}");
}

#[test]
fn a_candidate_gives_way_to_one_with_a_longer_log_at_once() {
    let mut world = World::new();
    world.run(1_000);
    world.down.insert(NodeId(3));
    // Node 2 has the higher id and would come first. But node 1 has one more entry, which the others don't know yet.
    world.logs.insert(NodeId(1), 6);
    world.view(NodeId(1));
    world.run(130);
    assert_eq!(world.leaders(), [NodeId(1)]);
}
