//! Tests of elections with two histories after a split.

use super::*;
use relais_protocol::ids::Generation;

/// The survivor of a pair restarts while the other side still has a dispatcher with a lower generation. The survivor
/// does not wait for that one, which only gives way when it hears of the higher generation.
#[test]
fn a_dispatcher_with_a_lower_generation_does_not_block_an_election() {
    let mut survivor = Election::new(ElectionConfig::default(), NodeId(2), 2, Mono(0));
    let lower = DispatcherTerm { generation: Generation(1), epoch: Epoch(9) };
    let heartbeat = Heartbeat {
        from: NodeId(1),
        incarnation: Incarnation(1),
        dispatcher_term: lower,
        dispatcher: true,
        goodbye: false,
        voter: true,
        ready: true,
        last_log: LogPosition::new(4, 90),
        hears: Some(NodeId(1)),
    };
    // It hears the other dispatcher before its own journal is open.
    survivor.handle(Mono(10), Input::Heartbeat(heartbeat.clone()));
    let last_log = LogPosition::new(5, 80);
    let view =
        JournalView { voters: [NodeId(2)].into(), last_log, term: 5, history: Generation(2), ..JournalView::default() };
    survivor.handle(Mono(20), Input::Journal(view));
    let stands = (30..600).step_by(10).any(|now| {
        let heard = survivor.handle(Mono(now), Input::Heartbeat(heartbeat.clone()));
        let ticked = survivor.handle(Mono(now + 5), Input::Tick);
        heard.contains(&Effect::Stand) || ticked.contains(&Effect::Stand)
    });
    assert!(stands, "it waits for a dispatcher with a lower generation");
}

#[test]
fn a_dispatcher_resigns_if_its_voters_follow_another_one() {
    let mut world = World::new();
    world.run(1_000);
    let leader = world.nodes.get_mut(&NodeId(3)).unwrap();
    let (dispatcher_term, last_log) = (leader.dispatcher_term(), LogPosition::new(1, 5));
    let mut effects = Vec::new();
    for ms in (0..1_250).step_by(25) {
        for from in [1, 2].map(NodeId) {
            let heartbeat = Heartbeat {
                from,
                incarnation: Incarnation(1),
                dispatcher_term,
                dispatcher: false,
                goodbye: false,
                voter: true,
                ready: true,
                last_log,
                hears: Some(NodeId(2)),
            };
            effects.extend(leader.handle(Mono(world.now + ms), Input::Heartbeat(heartbeat)));
        }
    }
    assert!(matches!(effects[..], [Effect::Resign(_)]), "{effects:?}");
}

fn term_of(generation: u64) -> DispatcherTerm {
    DispatcherTerm { generation: Generation(generation), epoch: Epoch(1 + 8 * generation) }
}

/// Returns the journal of node 2 after its takeover.
fn forked_journal() -> JournalView {
    JournalView { voters: [NodeId(2)].into(), term: 5, history: Generation(2), ..JournalView::default() }
}

fn other_side_dispatches(generation: u64) -> Input {
    Input::Heartbeat(Heartbeat {
        from: NodeId(1),
        incarnation: Incarnation(1),
        dispatcher_term: term_of(generation),
        dispatcher: true,
        goodbye: false,
        voter: true,
        ready: true,
        last_log: LogPosition::new(4, 90),
        hears: Some(NodeId(1)),
    })
}

#[test]
fn a_restarted_survivor_follows_no_dispatcher_of_an_earlier_history() {
    let replayed =
        |generation, node| Input::Promoted { dispatcher_term: term_of(generation), node: NodeId(node), ours: false };
    let opened = || Input::Journal(forked_journal());
    let starts = [
        vec![replayed(0, 1), replayed(2, 2), opened()],
        vec![replayed(0, 1), opened()],
        vec![opened(), replayed(0, 1)],
        vec![other_side_dispatches(1), opened()],
        vec![other_side_dispatches(1), replayed(2, 2), opened()],
    ];

    for (number, inputs) in starts.into_iter().enumerate() {
        let mut survivor = Election::new(ElectionConfig::default(), NodeId(2), 2, Mono(0));
        for input in inputs {
            survivor.handle(Mono(10), input);
        }
        assert_eq!(survivor.heard_dispatcher(Mono(10)), None, "start {number}");
    }
}

#[test]
fn a_node_that_hears_a_higher_history_during_its_fork_follows_that_history() {
    let mut node = Election::new(ElectionConfig::default(), NodeId(2), 2, Mono(0));
    node.handle(Mono(10), Input::Overtaken(true));
    node.handle(Mono(20), other_side_dispatches(3));
    node.handle(Mono(30), Input::Forked { cause: Cause::Takeover, suspected_at: Mono(0) });

    let effects = node.handle(Mono(40), Input::Journal(JournalView { leads: true, ..forked_journal() }));
    assert!(!effects.contains(&Effect::Promote), "{effects:?}");
    node.handle(Mono(1_000), other_side_dispatches(3));
    assert_eq!(node.heard_dispatcher(Mono(1_000)), Some(NodeId(1)));
}

#[test]
fn a_term_that_starts_after_a_higher_history_was_heard_ends_at_once() {
    let mut node = Election::new(ElectionConfig::default(), NodeId(2), 2, Mono(0));
    node.handle(Mono(10), Input::Journal(JournalView { leads: true, ..forked_journal() }));
    node.handle(Mono(20), other_side_dispatches(3));
    node.handle(Mono(20), Input::Overtaken(true));

    let effects = node.handle(Mono(30), Input::Promoted { dispatcher_term: term_of(2), node: NodeId(2), ours: true });
    assert!(matches!(effects[..], [Effect::Resign(_)]), "{effects:?}");
}
