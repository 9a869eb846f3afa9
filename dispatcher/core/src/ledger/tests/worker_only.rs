//! Worker-only nodes, and the join tokens that admit no others.

use super::removed_nodes::with_n2;
use super::*;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::fields::{Fields, field};
use relais_protocol::jobs::spec::{Labels, Requires};
use relais_protocol::nodes::node::NodeChange;
use relais_protocol::nodes::worker_limits::WorkerLimits;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::Join;

/// The hashes of the token of [`with_n2`], and of the limited one.
const OPEN_TOKEN: [u8; 32] = [9; 32];
const LIMITED_TOKEN: [u8; 32] = [7; 32];

fn with_limited_token() -> Fixture {
    let mut fixture = with_n2();
    fixture.apply(Record::TokenCreated(Box::new(Token {
        id: 2,
        name: "offices".into(),
        role: TokenRole::Join,
        hash: LIMITED_TOKEN,
        created_at: UnixMs(1),
        expires_at: None,
        fields: Fields::of(field::WorkerOnly(())),
    })));
    fixture
}

fn request(secret_hash: [u8; 32]) -> Box<Join> {
    Box::new(Join { name: "office".into(), secret_hash, key_hash: [3; 32] })
}

#[test]
fn a_limited_token_admits_only_worker_only_nodes() {
    let mut fixture = with_limited_token();

    assert_eq!(fixture.apply(Record::Join(request(LIMITED_TOKEN))), Outcome::Refused(Refusal::WorkerOnlyToken));
    assert_eq!(fixture.apply(Record::JoinWorkerOnly(request([0; 32]))), Outcome::Refused(Refusal::TokenUnknown));
    assert_eq!(fixture.apply(Record::JoinWorkerOnly(request(LIMITED_TOKEN))), Outcome::Joined { node: NodeId(3) });
}

#[test]
fn a_node_stays_worker_only() {
    let mut fixture = with_limited_token();
    fixture.apply(Record::JoinWorkerOnly(request(OPEN_TOKEN)));

    fixture.apply(up(3, 1, 2));
    fixture.apply(Record::Join(request(OPEN_TOKEN)));

    let is_worker_only = |ledger: &Ledger, node| ledger.node(NodeId(node)).unwrap().is_worker_only();
    assert!(is_worker_only(&fixture.ledger, 3) && !is_worker_only(&fixture.ledger, 2));
    assert!(is_worker_only(&fixture.load_snapshot(), 3));
}

#[test]
fn a_repeated_join_does_not_turn_a_voter_into_a_worker() {
    let mut fixture = with_limited_token();
    let with_public_key_of_n2 = Join { name: "n2".into(), secret_hash: LIMITED_TOKEN, key_hash: [2; 32] };

    assert_eq!(
        fixture.apply(Record::JoinWorkerOnly(with_public_key_of_n2.into())),
        Outcome::Joined { node: NodeId(2) }
    );
    assert!(!fixture.ledger.node(NodeId(2)).unwrap().is_worker_only());
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn start_worker(fixture: &mut Fixture, incarnation: u64, pairs: &[(&str, &str)]) {
    let Record::NodeUp { node, incarnation, mut facts } = up(3, incarnation, 10) else { unreachable!() };
    facts.labels = labels(pairs);
    fixture.apply(Record::NodeUp { node, incarnation, facts });
}

/// Returns a cluster whose only available node has joined with these limits.
fn with_limited_worker(is_reserved: bool, queues: &[&str]) -> Fixture {
    let mut fixture = with_limited_token();
    let mut token = fixture.ledger.tokens().find(|token| token.hash == LIMITED_TOKEN).unwrap().clone();
    let queues = queues.iter().map(|queue| QueuePattern::parse(queue).unwrap()).collect();
    token.fields.set(field::WorkerLimits(WorkerLimits { is_reserved, queues }));
    fixture.apply(Record::TokenCreated(Box::new(Token { id: 3, hash: [8; 32], ..token })));

    fixture.apply(Record::JoinWorkerOnly(request([8; 32])));
    start_worker(&mut fixture, 1, &[("site", "plant"), ("node", "n1"), ("relais/limits", "cpu")]);
    for node in [1, 2] {
        fixture.apply(Record::Drain { node: NodeId(node), on: true });
    }
    fixture
}

/// Submits a job, and returns why it waits, if it does.
fn why_waiting(fixture: &mut Fixture, id: u128, queue: &str, pairs: &[(&str, &str)]) -> Option<String> {
    let requires = Requires { labels: labels(pairs), ..Requires::default() };
    let Record::Submit(mut job) = submit(id, JobOptions { requires, ..JobOptions::default() }) else { unreachable!() };
    job.spec.queue = QueueName::parse(queue).unwrap();
    fixture.apply(Record::Submit(job));

    let job = fixture.ledger.job(JobId(id)).unwrap();
    (fixture.state(id) != StateName::Running).then(|| fixture.ledger.explain_waiting(&job))
}

#[test]
fn a_reserved_node_only_runs_work_that_asks_for_it() {
    let mut fixture = with_limited_worker(true, &[]);

    assert!(why_waiting(&mut fixture, 1, "etl", &[]).is_some_and(|why| why.contains("reserved")));
    assert!(why_waiting(&mut fixture, 2, "etl", &[("relais/limits", "cpu")]).is_some());
    assert!(why_waiting(&mut fixture, 3, "etl", &[("node", "n1")]).is_some(), "it can't claim another node's name");
    assert_eq!(why_waiting(&mut fixture, 4, "etl", &[("site", "plant")]), None);
    assert_eq!(why_waiting(&mut fixture, 5, "etl", &[("node", "office")]), None);
}

#[test]
fn only_an_admin_can_change_the_labels_of_a_reserved_node() {
    let mut fixture = with_limited_worker(true, &[]);
    start_worker(&mut fixture, 2, &[("site", "office")]);
    fixture.apply(Record::JoinWorkerOnly(request(LIMITED_TOKEN)));

    assert!(why_waiting(&mut fixture, 1, "etl", &[]).is_some(), "another token doesn't lift its limits");
    assert!(why_waiting(&mut fixture, 2, "etl", &[("site", "office")]).is_some());
    assert_eq!(fixture.load_snapshot().node(NodeId(3)).unwrap().ignored_labels().count(), 1);

    let labels = [("site".to_owned(), Some("office".to_owned()))].into();
    fixture.apply(Record::NodeSet(Box::new(NodeChange { node: NodeId(3), labels, ..NodeChange::default() })));
    assert_eq!(fixture.state(2), StateName::Running);
    assert_eq!(fixture.ledger.node(NodeId(3)).unwrap().ignored_labels().count(), 0);
}

#[test]
fn a_node_that_is_limited_to_queues_runs_no_others() {
    let mut fixture = with_limited_worker(false, &["etl-*"]);

    assert!(why_waiting(&mut fixture, 1, "shop", &[("site", "plant")]).is_some_and(|why| why.contains("other queues")));
    assert_eq!(why_waiting(&mut fixture, 2, "etl-nightly", &[]), None);
}
