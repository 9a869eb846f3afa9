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
