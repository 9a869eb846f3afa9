//! Alerts about nodes that don't come back and channels that can't deliver, and the overrides of a reinstalled node.

use super::*;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::fields::field;
use relais_protocol::nodes::node::NodeChange;
use relais_protocol::record::Join;
use relais_protocol::schedules::schedule::Overlap;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
const NOTHING: [&str; 0] = [];

impl Fixture {
    pub(super) fn set_state(&mut self, node: u32, node_state: NodeState) {
        let (node, incarnation) = (NodeId(node), self.ledger.node(NodeId(node)).unwrap().incarnation);
        assert_eq!(self.apply_unchecked(Record::NodeStateChanged { node, incarnation, node_state }), Outcome::Done);
    }

    /// Commits what the dispatcher's periodic check finds.
    pub(super) fn review(&mut self) {
        let now = UnixMs(self.now);
        let records = [
            self.ledger.review_nodes(now),
            self.ledger.review_channels(now),
            self.ledger.review_schedules(),
            self.ledger.review_successes(now),
        ]
        .concat();
        if !records.is_empty() {
            self.index += 1;
            self.ledger.apply_batch(Index(self.index), self.batch(records));
        }
    }

    pub(super) fn review_after(&mut self, ms: u64) -> Vec<String> {
        self.now += ms;
        self.review();
        self.after(0)
    }

    /// Fails to deliver all messages for a channel.
    fn reject_messages(&mut self, channel: &str) {
        for name in self.ledger.message_names().cloned().collect::<Vec<_>>() {
            let message = self.ledger.message(&name).unwrap();
            if message.channel == channel {
                self.apply(AlertMessage { error: Some("HTTP 404".into()), ..message }.put(&name));
            }
        }
    }
}

#[test]
fn a_node_that_stays_away_is_reported_once_its_grace_period_is_over() {
    for (state, grace_ms) in [(NodeState::Offline, 30_000), (NodeState::Left, 15 * MINUTE_MS)] {
        let mut fixture = Fixture::with_channel();
        fixture.set_state(1, state);
        assert_eq!(fixture.review_after(grace_ms - 1), NOTHING);
        assert_eq!(fixture.review_after(1), ["node n1 is lost"]);
        assert_eq!(fixture.review_after(MINUTE_MS), NOTHING);

        fixture.apply(up(1, 2, 4));
        assert_eq!(fixture.review_after(0), ["node n1 recovered"]);
    }
}

#[test]
fn a_node_that_loses_work_is_reported_immediately() {
    let mut fixture = Fixture::with_channel();
    fixture.apply(submit(1, JobOptions::default()));
    fixture.give_up(1);
    assert_eq!(fixture.told(), ["node n1 is lost"]);
}

#[test]
fn a_drain_is_reported_after_a_day_even_if_the_node_restarts() {
    let mut fixture = Fixture::with_channel();
    fixture.apply(Record::Drain { node: NodeId(1), on: true });
    assert_eq!(fixture.review_after(DAY_MS - 1), NOTHING);
    fixture.apply(up(1, 2, 4));
    assert_eq!(fixture.review_after(1), ["node n1 has been drained for more than a day"]);

    fixture.apply(Record::Drain { node: NodeId(1), on: false });
    assert_eq!(fixture.review_after(MINUTE_MS), ["node n1 is no longer drained"]);
}

#[test]
fn a_broken_channel_is_reported_to_the_others_until_none_is_left() {
    let mut fixture = Fixture::with_channel();
    let finance = AlertRule { to: Some(vec!["finance".into()]), late_ms: None };
    fixture.schedule(Overlap::Allow, |schedule| schedule.fields.set(field::Alert(finance)));
    let run = fixture.fire();
    fixture.end(run, AttemptOutcome::Failed);

    let mut broken = Vec::new();
    for channel in ["finance", "ops"] {
        assert!(!fixture.ledger.are_all_channels_broken());
        fixture.reject_messages(channel);
        assert_eq!(fixture.ledger.review_channels(UnixMs(fixture.now + MINUTE_MS)), []);
        fixture.now += 5 * MINUTE_MS;
        fixture.review();
        broken = fixture.ledger.alerts().filter(|state| state.alert.subject.kind() == "channel").cloned().collect();
    }
    broken.sort_by_key(|state| state.failed_at);
    let told: Vec<_> = broken.iter().map(|state| (state.summary(), state.to.join(","))).collect();
    let expected = [("channel finance can't deliver alerts", "ops"), ("channel ops can't deliver alerts", "")];
    assert_eq!(told, expected.map(|(summary, to)| (summary.to_owned(), to.to_owned())));
    assert!(fixture.ledger.are_all_channels_broken());

    assert_eq!(fixture.ledger.report_channel("ops", None), None, "a test message doesn't count while others are stuck");
    fixture.messages();
    fixture.apply(fixture.ledger.report_channel("ops", None).unwrap());
    assert!(!fixture.ledger.are_all_channels_broken());
}

#[test]
fn a_reinstalled_node_keeps_its_overrides_but_an_ephemeral_namesake_does_not() {
    let mut fixture = Fixture::new(1);
    let (hash, created_at, fields) = ([1; 32], UnixMs(0), Default::default());
    let token = Token { id: 1, name: "join".into(), role: TokenRole::Join, hash, created_at, expires_at: None, fields };
    fixture.apply(Record::TokenCreated(Box::new(token)));

    let installs: [(fn(Box<Join>) -> Record, _); 4] = [
        (Record::Join, None),
        (Record::JoinEphemeral, None),
        (Record::JoinWorkerOnly, Some("db")),
        (Record::Join, Some("db")),
    ];
    for (key, (join, expected)) in (1..).zip(installs) {
        let request = Join { name: "db2".into(), secret_hash: hash, key_hash: [key; 32] };
        let Outcome::Joined { node } = fixture.apply(join(Box::new(request))) else { panic!("the node joins") };
        assert_eq!(fixture.ledger.node(node).unwrap().label("role"), expected);

        if key == 1 {
            let labels = [("role".to_owned(), Some("db".to_owned()))].into();
            fixture.apply(Record::NodeSet(Box::new(NodeChange { node, labels, ..NodeChange::default() })));
        }
        fixture.apply(Record::NodeRemoved(node));
        fixture.restart();
    }
}
