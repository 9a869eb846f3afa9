//! Where the work of teams runs: isolated nodes, the users of queues, and the slots of services.

use super::deploys::web;
use super::*;
use relais_protocol::access::token::{Grant, Token, TokenRole};
use relais_protocol::fields::{FieldOf, Fields, field, of};
use relais_protocol::nodes::node::{ISOLATED_LABEL, USERS_LABEL};
use relais_protocol::queues::confinement::UserRule;
use relais_protocol::queues::queue::{QueueChange, QueueCommand, QueueConfig, QueuePattern};

fn setting(key: &str, value: &str) -> Record {
    Record::Setting { key: key.into(), value: value.into() }
}

fn token(id: u64, role: TokenRole, pattern: &str) -> Record {
    let fields = Fields::of(field::Queues(vec![QueuePattern::parse(pattern).unwrap()]));
    let token = Token { id, name: "team".into(), role, hash: [0; 32], created_at: UnixMs(0), expires_at: None, fields };
    Record::TokenCreated(Box::new(token))
}

fn configure(queue: &str, field: impl FieldOf<of::QueueConfig>) -> Record {
    let act = QueueCommand::Set(QueueConfig { fields: Fields::of(field), ..QueueConfig::default() });
    Record::Queue(Box::new(QueueChange { queue: QueueName::parse(queue).unwrap(), act }))
}

fn job_in(queue: &str, id: u128, kind: &str) -> Record {
    let spec = JobSpec { queue: QueueName::parse(queue).unwrap(), kind: kind.into(), ..spec(JobOptions::default()) };
    let spec = spec.with_options(JobOptions::default());
    Record::Submit(Box::new(Submit { id: JobId(id), spec, body_hash: 0, submitted_by: "t".into() }))
}

/// Makes the first node an isolated one with these users, and with a handler for the kind `resize`.
fn isolate(users: &str) -> Record {
    let labels = [(ISOLATED_LABEL.into(), "true".into()), (USERS_LABEL.into(), users.into())].into();
    let facts = NodeFacts { name: "n1".into(), slots: 8, labels, kinds: vec!["resize".into()], ..NodeFacts::default() };
    Record::NodeUp { node: NodeId(1), incarnation: Incarnation(1), facts: Box::new(facts) }
}

#[track_caller]
fn assert_waits(fixture: &Fixture, id: u128, reason: &str) {
    let why = fixture.ledger.explain_waiting(&fixture.ledger.job(JobId(id)).unwrap());
    assert_eq!(fixture.state(id), StateName::Queued);
    assert!(why.contains(reason), "{why}");
}

fn restart(fixture: &mut Fixture) {
    fixture.rows.keep(&fixture.ledger.drain_changes());
    fixture.ledger = Ledger::load(fixture.rows.clone(), Index(fixture.index)).unwrap();
}

fn instances_in(fixture: &Fixture, state: StateName) -> Vec<u128> {
    fixture.web_jobs().iter().filter(|job| job.state.name() == state).map(|job| job.id.0).collect()
}

#[test]
fn the_queues_of_earlier_later_and_revoked_tokens_wait_for_an_isolated_node() {
    let mut fixture = Fixture::new(0);
    fixture.apply(token(1, TokenRole::Submit, "gone-*"));
    fixture.apply(token(2, TokenRole::Run, "early"));
    fixture.apply(token(3, TokenRole::Read, "ops"));
    for (id, queue) in (1..).zip(["gone-1", "early", "late", "ops"]) {
        fixture.apply(job_in(queue, id, "exec"));
    }
    fixture.apply(Record::TokenRevoked { id: 1 });
    fixture.apply(setting("isolation", "required"));
    fixture.apply(token(4, TokenRole::Submit, "late"));

    restart(&mut fixture);
    fixture.apply(up(1, 1, 8));
    (1..=3).for_each(|id| assert_waits(&fixture, id, "needs an isolated node"));
    assert_eq!(fixture.state(4), StateName::Running);

    fixture.apply(isolate("jobs"));
    assert!((1..=3).all(|id| fixture.state(id) == StateName::Running));
}

#[test]
fn a_grant_without_a_token_counts_once_it_is_noted() {
    let mut fixture = Fixture::new(1);
    fixture.apply(setting("isolation", "required"));
    let grants = [Grant { role: TokenRole::Submit, queues: Vec::new(), kinds: vec!["copy".into()] }];
    for record in fixture.ledger.note_limited_queues(grants.iter()) {
        fixture.apply(record);
    }

    fixture.apply(job_in("any", 1, "exec"));
    assert_waits(&fixture, 1, "needs an isolated node");
}

#[test]
fn a_handler_runs_only_the_jobs_of_trusted_queues() {
    let mut fixture = Fixture::new(0);
    fixture.apply(isolate("jobs"));
    fixture.apply(setting("isolation", "required"));
    fixture.apply(token(1, TokenRole::Submit, "photos"));
    fixture.apply(job_in("photos", 1, "resize"));
    assert_waits(&fixture, 1, "handlers run with their node's privileges");

    fixture.apply(configure("photos", field::Trusted(())));
    assert_eq!(fixture.state(1), StateName::Running);
}

#[test]
fn a_job_waits_for_a_node_with_a_user_that_its_queue_allows() {
    let mut fixture = Fixture::new(0);
    fixture.apply(job_in("shop", 1, "exec"));
    fixture.apply(job_in("other", 2, "exec"));
    fixture.apply(configure("shop", field::User("sam".into())));
    fixture.apply(configure("etl", field::User("eve".into())));

    restart(&mut fixture);
    fixture.apply(isolate("eve"));
    assert_waits(&fixture, 1, "has the user `sam`");
    assert_waits(&fixture, 2, "not tied to another queue");

    fixture.apply(isolate("eve,sam,jobs"));
    let order = |id| fixture.ledger.start_order(JobId(id), fixture.fence(id)).unwrap();
    assert_eq!(order(1).fields.confinement().unwrap().users, UserRule::Only("sam".into()));
    assert_eq!(order(2).fields.confinement().unwrap().users, UserRule::AllBut(vec!["eve".into(), "sam".into()]));
}

#[test]
fn a_running_instance_leaves_an_open_node_and_the_user_of_another_queue() {
    let mut fixture = Fixture::new(1);
    fixture.apply(token(1, TokenRole::Submit, "default"));
    fixture.apply(web(1, 1, |_| {}));
    fixture.apply_and_stop(setting("isolation", "required"));
    assert_waits(&fixture, instances_in(&fixture, StateName::Queued)[0], "needs an isolated node");

    fixture.apply(isolate("eve,sam,jobs"));
    let first = instances_in(&fixture, StateName::Running)[0];
    fixture.apply_and_stop(configure("shop", field::User("sam".into())));
    assert_eq!(instances_in(&fixture, StateName::Running), [first]);
    fixture.apply_and_stop(configure("etl", field::User("eve".into())));
    assert_ne!(instances_in(&fixture, StateName::Running)[0], first);
}

#[test]
fn services_leave_the_slots_beyond_their_limit_to_jobs() {
    let mut fixture = Fixture::new(4);
    fixture.apply(web(1, 2, |options| options.requires.slots = 2));
    fixture.apply(job_in("other", 1, "exec"));
    assert_eq!(fixture.state(1), StateName::Queued);

    fixture.apply_and_stop(configure("default", field::ServiceSlots(3)));
    fixture.apply(job_in("other", 2, "exec"));
    assert_eq!([fixture.state(1), fixture.state(2)], [StateName::Running; 2], "no slot is kept free for the instance");
    assert_eq!(instances_in(&fixture, StateName::Running).len(), 1);
    assert_waits(&fixture, instances_in(&fixture, StateName::Queued)[0], "`service_slots` limit of 3");
}

#[test]
fn the_limit_of_the_cluster_counts_instances_without_slots_until_the_queue_has_its_own() {
    let mut fixture = Fixture::new(1);
    fixture.apply(setting("service_slots", "1"));
    fixture.apply(web(1, 5, |_| {}));
    assert_eq!(instances_in(&fixture, StateName::Running).len(), 1);

    fixture.apply(configure("default", field::ServiceSlots(4)));
    assert_eq!(instances_in(&fixture, StateName::Running).len(), 4);
}
