//! Elections whose votes take long to be stored.

use super::*;

/// Tells the first of `voters` nodes that its journal has the raft term `term`.
fn show_term(election: &mut Election, now: u64, voters: u32, term: u64) {
    let view = JournalView {
        term,
        voters: (1..=voters).map(NodeId).collect(),
        id: RaftId::new(NodeId(1), 1),
        journals: journals(1..=voters),
        ..JournalView::default()
    };
    election.handle(Mono(now), Input::Journal(view));
}

/// Returns the first time from `from` on at which the node asks for votes or stands.
fn next_try(election: &mut Election, from: u64) -> u64 {
    let tries = |now: &u64| {
        let effects = election.handle(Mono(*now), Input::Tick);
        effects.iter().any(|effect| matches!(effect, Effect::Ask(..) | Effect::Stand))
    };
    (from..from + 60_000).step_by(10).find(tries).expect("a node never gives up")
}

#[test]
fn a_node_gives_each_of_its_elections_more_time() {
    let mut election = Election::new(ElectionConfig::default(), NodeId(1), 1, Mono(0));
    show_term(&mut election, 0, 1, 1);
    let mut last = 0;
    let mut pause = || {
        let before = last;
        last = next_try(&mut election, before);
        last - before
    };
    let pauses: Vec<u64> = (0..12).map(|_| pause()).collect();
    assert!(pauses[0] < 200 && pauses[1] < 200, "{pauses:?}");
    assert_eq!(pauses[5..], [4_000, 8_000, 16_000, 16_000, 16_000, 16_000, 16_000]);
}

#[test]
fn a_voter_gives_the_elections_of_others_more_time_until_a_voter_dies() {
    let mut election = Election::new(ElectionConfig::default(), NodeId(1), 1, Mono(0));
    let heartbeat = Heartbeat {
        from: NodeId(2),
        incarnation: Incarnation(1),
        dispatcher_term: DispatcherTerm::default(),
        dispatcher: false,
        goodbye: false,
        voter: true,
        ready: true,
        last_log: LogPosition::default(),
        hears: None,
    };
    election.handle(Mono(0), Input::Heartbeat(heartbeat));
    for term in 1..=7 {
        show_term(&mut election, 0, 3, term);
    }
    assert_eq!(next_try(&mut election, 0), 4_000);
    show_term(&mut election, 4_000, 3, 8);
    election.handle(Mono(4_000), Input::Gone(NodeId(2)));
    assert!(next_try(&mut election, 4_000) < 4_300);
}
