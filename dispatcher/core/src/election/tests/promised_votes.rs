//! Tests of promised votes: how long they block other candidates, and that a candidate that can't win does not block
//! one that can.

use super::*;

fn position(index: u64) -> LogPosition {
    LogPosition::new(2, index)
}

/// Returns one of five voters. It hears no other node, and its log ends at `index`.
fn voter(id: u32, index: u64) -> Election {
    let mut node = Election::new(ElectionConfig::default(), NodeId(id), u64::from(id), Mono(0));
    let voters = [1, 2, 3, 4, 5].map(NodeId).into();
    let (id, journals, last_log) = (RaftId::new(NodeId(id), 1), journals(1..=5), position(index));
    let view = JournalView { voters, id, journals, term: 2, last_log, ..JournalView::default() };
    node.handle(Mono(0), Input::Journal(view));
    node
}

fn request(candidate: u32, index: u64) -> PreVoteRequest {
    asked_by(candidate, position(index))
}

/// Returns a function that asks one voter: at a time, for a candidate, and with the length of that candidate's log.
fn asking_one_voter() -> impl FnMut(u64, u32, u64) -> Option<Verdict> {
    let mut node = voter(3, 79);
    move |at, candidate, index| {
        let effects = node.handle(Mono(at), Input::Asked(request(candidate, index)));
        let answer = |effect| match effect {
            Effect::Answer(_, answer) => Some(answer.verdict),
            _ => None,
        };
        effects.into_iter().find_map(answer)
    }
}

#[test]
fn a_vote_leaves_a_candidate_that_keeps_failing_for_an_equal_one_with_a_higher_id() {
    let mut verdict = asking_one_voter();
    for at in [1_000, 1_110, 1_220] {
        assert_eq!(verdict(at, 4, 113), Some(Verdict::Yes));
    }
    assert_eq!(verdict(1_225, 2, 113), Some(Verdict::ConfirmedAnother));
    assert_eq!(verdict(1_230, 5, 113), Some(Verdict::Yes));
}

#[test]
fn repeated_requests_do_not_extend_a_promised_vote() {
    let mut verdict = asking_one_voter();
    assert_eq!(verdict(1_000, 5, 113), Some(Verdict::Yes));
    assert_eq!(verdict(1_050, 4, 114), Some(Verdict::ConfirmedAnother), "the first candidate may be about to stand");
    assert_eq!(verdict(1_110, 5, 113), Some(Verdict::Yes));
    assert_eq!(verdict(1_199, 4, 114), Some(Verdict::ConfirmedAnother));
    assert_eq!(verdict(1_205, 4, 113), Some(Verdict::ConfirmedAnother), "its log is not longer, and its id is lower");
    assert_eq!(verdict(1_206, 6, 113), Some(Verdict::ConfirmedAnother), "a higher id alone is no advantage");
    assert_eq!(
        verdict(1_210, 4, 114),
        Some(Verdict::Yes),
        "the first candidate had enough time, and this one has a longer log"
    );
    assert_eq!(verdict(1_220, 5, 113), Some(Verdict::ConfirmedAnother));
}

#[test]
fn a_candidate_with_a_short_log_asks_less_and_less_often() {
    let mut node = voter(5, 113);
    let mut rounds = Vec::new();
    for now in (1_000..11_000).step_by(5).map(Mono) {
        for effect in node.handle(now, Input::Tick) {
            if let Effect::Ask(_, request) = effect {
                rounds.push(now.0);
                let round = request.round;
                let answer = PreVoteReply { round, from: NodeId(4), verdict: Verdict::LogLonger, refuses_votes_ms: 0 };
                node.handle(now, Input::Answered(answer));
            }
        }
    }
    assert!(rounds[1] - rounds[0] <= 110, "after the first refusal it asks again soon: {rounds:?}");
    assert!((5..20).contains(&rounds.len()), "{rounds:?}");
}

/// Two of five voters are lost for good, so all others must agree. The one with the longest log has failed for long,
/// and so it seldom asks.
#[test]
fn frequent_requests_do_not_block_the_only_candidate_that_can_win() {
    let mut nodes: BTreeMap<NodeId, Election> =
        [(3, 79), (4, 114), (5, 113)].map(|(id, index)| (NodeId(id), voter(id, index))).into();
    let third_is_up = 20_000;
    for now in (0..third_is_up + 4_000).step_by(5) {
        for id in [3, 4, 5].map(NodeId) {
            let mut todo = vec![(id, Input::Tick)];
            while let Some((to, input)) = todo.pop() {
                if to == NodeId(3) && now < third_is_up {
                    continue;
                }
                let Some(node) = nodes.get_mut(&to) else { continue };
                for effect in node.handle(Mono(now), input) {
                    match effect {
                        Effect::Ask(others, request) => {
                            todo.extend(others.into_iter().map(|other| (other, Input::Asked(request.clone()))));
                        }
                        Effect::Answer(asker, answer) => todo.push((asker, Input::Answered(answer))),
                        Effect::Stand => {
                            assert_eq!(to, NodeId(4));
                            return;
                        }
                        _ => {}
                    }
                }
            }
        }
    }
    panic!("nobody stood");
}

/// Two of five voters are lost for good. Two of the others have shorter logs and keep promising their votes to each
/// other.
#[test]
fn two_weaker_candidates_do_not_block_the_best_one() {
    let now = Mono(10_000);
    let mut best = voter(5, 114);
    let mut asked = Vec::new();
    for now in (1_000..20_000).step_by(5).map(Mono) {
        let lesser = now.0.is_multiple_of(1_000).then(|| Input::Asked(request(1, 113)));
        for effect in best.handle(now, lesser.unwrap_or(Input::Tick)) {
            let Effect::Ask(_, request) = effect else { continue };
            asked.push(now.0);
            let refused = |from, verdict| {
                let round = request.round;
                Input::Answered(PreVoteReply { round, from: NodeId(from), verdict, refuses_votes_ms: 0 })
            };
            best.handle(now, refused(1, Verdict::ConfirmedAnother));
            best.handle(now, refused(3, Verdict::Yes));
        }
    }
    let waits = asked.windows(2).map(|two| two[1] - two[0]);
    assert!(
        asked.len() > 20 && waits.clone().all(|wait| wait <= 810),
        "it asks again when a promised vote expires: {asked:?}"
    );

    let mut lesser = voter(3, 113);
    let Some(Effect::Ask(_, request)) = lesser.handle(now, Input::Tick).pop() else { panic!("it sent no request") };
    lesser.handle(now, Input::Asked(self::request(4, 113)));
    let round = request.round;
    let longer = PreVoteReply { round, from: NodeId(5), verdict: Verdict::LogLonger, refuses_votes_ms: 0 };
    let before = lesser.failures;
    lesser.handle(now, Input::Answered(longer));
    assert_eq!(lesser.failures, before + 1, "it backs off although it has given way in the meantime");
}

#[test]
fn a_term_that_starts_after_the_journal_has_another_leader_ends_at_once() {
    let mut node = voter(3, 79);
    let dispatcher_term = DispatcherTerm { epoch: Epoch(4), ..DispatcherTerm::default() };
    let effects = node.handle(Mono(10), Input::Promoted { dispatcher_term, node: NodeId(3), ours: true });
    assert_eq!(effects, [Effect::Resign("the dispatcher term started too late")]);
    assert_eq!((node.leads(), node.dispatcher_term()), (false, dispatcher_term));
}

/// Returns a voter that has failed for so long that it would wait for another second, and the current time.
fn discouraged(id: u32, index: u64) -> (Election, Mono) {
    let mut node = voter(id, index);
    for now in (1_000..60_000).step_by(5).map(Mono) {
        node.handle(now, Input::Tick);
        if node.back_off_until > now.plus(1_000) {
            return (node, now);
        }
    }
    panic!("it did not back off: {:?}", node.phase);
}

fn asks(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Ask(..)))
}

#[test]
fn a_node_that_refuses_a_weaker_candidate_stands_itself_at_once() {
    let (mut node, now) = discouraged(4, 114);
    let effects = node.handle(now.plus(10), Input::Asked(request(5, 113)));
    assert!(matches!(&effects[..], [Effect::Answer(NodeId(5), answer), Effect::Ask(..)]
        if answer.verdict == Verdict::LogLonger));
    let (mut node, now) = discouraged(4, 114);
    assert!(!asks(&node.handle(now.plus(10), Input::Asked(request(5, 114)))), "that candidate is not weaker");
}

#[test]
fn the_back_off_ends_when_a_voter_is_heard_again() {
    let heard = |from| {
        Input::Heartbeat(Heartbeat {
            from: NodeId(from),
            incarnation: Incarnation(1),
            dispatcher_term: DispatcherTerm::default(),
            dispatcher: false,
            goodbye: false,
            voter: true,
            ready: true,
            last_log: position(79),
            hears: None,
        })
    };
    let (mut node, now) = discouraged(4, 114);
    assert!(!asks(&node.handle(now.plus(10), heard(6))), "that node is not a voter");
    assert!(asks(&node.handle(now.plus(20), heard(3))));
    // The request fails. Heartbeats do not affect how often the node asks after that.
    let asked = (30..300).step_by(5).filter(|ms| asks(&node.handle(now.plus(*ms), heard(3)))).count();
    assert!(asked < 3, "{asked}");
}

/// Returns how a node replies to a candidate with 28 entries. `journal`, `index` and `voters` describe the node's
/// journal; `counted` has the journals whose votes the candidate counts.
fn says(journal: u32, index: u64, voters: &[u32], counted: &[(u32, u32)]) -> Verdict {
    let mut node = Election::new(ElectionConfig::default(), NodeId(2), 2, Mono(0));
    let view = JournalView {
        voters: voters.iter().copied().map(NodeId).collect(),
        id: RaftId::new(NodeId(2), journal),
        term: 2,
        last_log: position(index),
        ..JournalView::default()
    };
    node.handle(Mono(0), Input::Journal(view));
    let journals = counted.iter().map(|(node, journal)| RaftId::new(NodeId(*node), *journal)).collect();
    let request = PreVoteRequest { journals, ..request(1, 28) };
    let answers = node.handle(Mono(1_000), Input::Asked(request)).into_iter().filter_map(|effect| match effect {
        Effect::Answer(_, answer) => Some(answer.verdict),
        _ => None,
    });
    let answers: Vec<_> = answers.collect();
    let [verdict] = answers[..] else { panic!("{answers:?}") };
    verdict
}

/// The first voter adds a second one, which only has a snapshot from before it was a member. The first one dies before
/// the second one gets the entry. When the first one returns, it needs the vote of the second one.
#[test]
fn a_voter_that_does_not_know_yet_that_it_is_one_can_vote() {
    let both = [(1, 1), (2, 1)];
    assert_eq!(says(1, 13, &[1], &both), Verdict::Yes, "it is not a member in its snapshot");
    assert_eq!(says(1, 0, &[], &both), Verdict::Yes, "its journal is empty");
    assert_eq!(says(1, 13, &[1, 2], &both), Verdict::Yes, "it knows that it is a voter");
    assert_eq!(says(1, 29, &[1], &both), Verdict::NoVoter, "its log is longer, and it is no longer a voter");
    assert_eq!(says(1, 29, &[1, 2], &both), Verdict::LogLonger, "its log is longer, and it stands itself");
}

#[test]
fn the_vote_of_a_lost_journal_is_not_used() {
    let first = [(1, 1), (2, 1), (3, 1)];
    assert_eq!(says(2, 13, &[1, 3], &first), Verdict::NoVoter, "its second journal is not a voter");
    assert_eq!(
        says(2, 13, &[1, 2, 3], &first),
        Verdict::NoVoter,
        "its second journal is a voter, but the candidate counts the first one"
    );
    assert_eq!(says(2, 29, &[1, 2, 3], &first), Verdict::LogLonger, "a voter with a longer log refuses");
    let second = [(1, 1), (2, 2), (3, 1), (4, 1)];
    assert_eq!(
        says(2, 13, &[1, 3], &second),
        Verdict::Yes,
        "it never got the entry that made its second journal a voter"
    );
}
