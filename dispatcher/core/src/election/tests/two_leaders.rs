//! One term of the journal can have two leaders. The entries of the one with the higher id count as later.

use super::*;

/// Returns what a voter whose log ends at `own` answers to a candidate whose log ends at `theirs`.
fn verdict(own: LogPosition, theirs: LogPosition) -> Verdict {
    let me = NodeId(3);
    let mut voter = Election::new(ElectionConfig::default(), me, 1, Mono(0));
    let (voters, id) = ([1, 2, 3].map(NodeId).into(), RaftId::new(me, 1));
    let view = JournalView { term: 5, last_log: own, voters, id, journals: journals(1..=3), ..JournalView::default() };
    voter.handle(Mono(0), Input::Journal(view));
    let effects = voter.handle(Mono(1_000), Input::Asked(asked_by(1, theirs)));
    let answer = |effect: &Effect| if let Effect::Answer(_, answer) = effect { Some(answer.verdict) } else { None };
    effects.iter().find_map(answer).unwrap()
}

#[test]
fn voters_agree_to_the_candidate_that_the_journal_would_elect() {
    let of = |leader: u32, index| LogPosition { term: 5, leader: RaftId::new(NodeId(leader), 1), index };
    let (longer, later) = (of(1, 12), of(2, 11));
    assert_eq!((verdict(longer, later), verdict(later, longer)), (Verdict::Yes, Verdict::LogLonger));
    let unsaid = |index| LogPosition::new(5, index);
    assert_eq!((verdict(later, unsaid(12)), verdict(later, unsaid(10))), (Verdict::Yes, Verdict::LogLonger));
}
