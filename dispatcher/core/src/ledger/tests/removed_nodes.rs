//! Nodes that are removed for good.

use super::groups::{group, submit_group};
use super::merge::split_pair;
use super::*;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::jobs::group::GroupSize;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::record::Join;

const REMOVE_2: Record = Record::NodeRemoved(NodeId(2));

fn join(name: &str, key: u8) -> Record {
    Record::Join(Box::new(Join { name: name.into(), secret_hash: [9; 32], key_hash: [key; 32] }))
}

/// Returns a cluster in which `n2` has joined with the key 2 and runs on two slots.
pub(super) fn with_n2() -> Fixture {
    let mut fixture = Fixture::new(1);
    let token = Token {
        id: 1,
        name: "start".into(),
        role: TokenRole::Join,
        hash: [9; 32],
        created_at: UnixMs(1),
        expires_at: None,
        fields: Default::default(),
    };
    fixture.apply(Record::TokenCreated(Box::new(token)));
    assert_eq!(fixture.apply(join("n2", 2)), Outcome::Joined { node: NodeId(2) });
    fixture.apply(up(2, 1, 2));
    fixture
}

fn names(ledger: &Ledger) -> Vec<(u32, &str)> {
    ledger.nodes().map(|row| (row.id.0, row.name.as_str())).collect()
}

#[test]
fn a_removed_node_frees_its_name_but_neither_its_id_nor_its_key() {
    let mut fixture = with_n2();
    assert_eq!(fixture.apply(join("n2", 3)), Outcome::Refused(Refusal::NameTaken));
    assert_eq!(fixture.apply(REMOVE_2), Outcome::Done);
    assert_eq!(fixture.apply(REMOVE_2), Outcome::Done, "a repeated record changes nothing");
    assert_eq!(fixture.apply(Record::NodeRemoved(NodeId(9))), Outcome::Refused(Refusal::NoSuchNode));
    assert_eq!(fixture.apply(Record::NodeRemoved(NodeId(1))), Outcome::Refused(Refusal::NodeDispatches));
    assert_eq!(fixture.apply(up(2, 2, 2)), Outcome::Refused(Refusal::NoSuchNode));
    assert_eq!(fixture.apply(join("n2", 2)), Outcome::Refused(Refusal::KeyRemoved));
    assert_eq!(fixture.apply(join("n2", 3)), Outcome::Joined { node: NodeId(3) });
    assert_eq!(names(&fixture.ledger), [(1, "n1"), (3, "n2")]);
    let installed = fixture.load_snapshot();
    assert_eq!(names(&installed), names(&fixture.ledger));
    assert_eq!(installed.removed_nodes()[&NodeId(2)].name, "n2");
}

#[test]
fn jobs_of_a_removed_node_are_lost_or_fail_if_they_can_run_nowhere_else() {
    let mut fixture = with_n2();
    fixture.apply(submit(1, JobOptions::default()));
    let detached = JobOptions { on_disconnect: OnDisconnect::Continue, ..JobOptions::default() };
    fixture.apply(submit(2, detached));
    // Both have a member for each node. One runs, the other waits.
    fixture.apply(submit_group(1, GroupSize::EveryNode, JobOptions::default()));
    fixture.apply(submit_group(2, GroupSize::EveryNode, JobOptions::default()));
    let members = |fixture: &Fixture| {
        let jobs = [1, 2].map(|number| fixture.ledger.jobs_between(group(number).as_job(), group(number).last(), 9));
        let bound = jobs.concat().into_iter().filter(|job| job.spec.options().requires.node == Some(NodeId(2)));
        bound.map(|job| (job.state.name(), job.error.map(|error| error.message))).collect::<Vec<_>>()
    };
    assert_eq!(members(&fixture).len(), 2);
    let on_n2 = fixture.ledger.running_on(NodeId(2)).count();
    assert_eq!(on_n2, 2, "its slots are in use");
    fixture.apply(REMOVE_2);
    assert_eq!(fixture.ledger.running_on(NodeId(2)).count(), 0);
    for (state, message) in members(&fixture) {
        assert_eq!(state, StateName::Failed);
        assert!(message.unwrap().text().contains("n2, which was removed"));
    }
    for job in [1, 2] {
        let waits = matches!(fixture.state(job), StateName::Queued | StateName::Running);
        assert!(waits, "job {job} runs elsewhere: {:?}", fixture.state(job));
    }
    let retried = fixture.ledger.jobs_between(group(1).as_job(), group(1).last(), 9);
    let failed = retried.iter().find(|job| job.state == JobState::Failed).unwrap().id;
    assert_eq!(fixture.apply(Record::retry(failed)), Outcome::Done);
    assert_eq!(fixture.ledger.job(failed).unwrap().state, JobState::Failed, "its node does not come back");
}

#[test]
fn a_removal_on_either_side_of_a_split_holds_after_the_merge() {
    for winner_removes in [true, false] {
        let past = |fixture: &mut Fixture| {
            fixture.ledger.admit_for_test(NodeId(3));
            fixture.apply(up(3, 1, 2));
        };
        let [mut loser, mut winner] = split_pair(past);
        let (removing, other) = if winner_removes { (&mut winner, &mut loser) } else { (&mut loser, &mut winner) };
        removing.apply(Record::NodeRemoved(NodeId(3)));
        other.apply(up(3, 2, 5));
        (1..=3).for_each(|job| drop(other.apply(submit(job, JobOptions::default()))));
        assert_eq!(other.ledger.running_on(NodeId(3)).count(), 1, "each node runs one");
        winner.merge_with(&loser);
        assert_eq!(winner.ledger.nodes().count(), 2, "the winner had removed it: {winner_removes}");
        assert!(winner.ledger.removed_nodes().contains_key(&NodeId(3)));
        assert_eq!(winner.ledger.running_on(NodeId(3)).count(), 0);
        let losses = (1..=3).map(|job| winner.ledger.job(JobId(job)).unwrap().losses);
        assert_eq!(losses.sum::<u16>(), 1);
    }
}

#[test]
fn a_merge_does_not_remove_the_dispatcher() {
    let [mut loser, mut winner] = split_pair(|_| {});
    assert_eq!(loser.apply(REMOVE_2), Outcome::Done);
    winner.merge_with(&loser);
    assert!(winner.ledger.node(NodeId(2)).is_some() && winner.ledger.removed_nodes().is_empty());
}
