//! New rules are used only when the upgrade is finished.

use super::*;
use relais_protocol::fields::{Fields, field, of};

const HOUR: u64 = 3_600_000;

pub(super) fn run_version(fixture: &mut Fixture, version: &str) {
    run_version_on(fixture, 1, version);
}

fn run_version_on(fixture: &mut Fixture, node: u32, version: &str) {
    let Record::NodeUp { node, incarnation, mut facts } = up(node, 1, 1) else { unreachable!() };
    version.clone_into(&mut facts.version);
    fixture.apply(Record::NodeUp { node, incarnation, facts });
}

/// A ledger whose only node has just been upgraded.
fn upgraded() -> Fixture {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.ledger.begin_upgrade(), None);
    run_version(&mut fixture, "0.8.0");
    fixture.apply(fixture.ledger.begin_upgrade().unwrap());
    assert_eq!(fixture.ledger.finish_upgrade(), None);
    run_version(&mut fixture, env!("CARGO_PKG_VERSION"));
    fixture
}

/// Takes the step that is due at `now`, and returns the rules after it.
fn rules_at(fixture: &mut Fixture, now: u64) -> u16 {
    if let Some(record) = fixture.ledger.continue_upgrade(UnixMs(now)) {
        fixture.apply(record);
    }
    fixture.ledger.rules()
}

#[test]
fn an_upgrade_finishes_after_an_hour_without_old_nodes() {
    let mut fixture = upgraded();
    assert_eq!(rules_at(&mut fixture, HOUR), 8);
    run_version(&mut fixture, "0.8.0");
    assert_eq!((rules_at(&mut fixture, 2 * HOUR), fixture.ledger.upgrade_finishes_at()), (8, None));
    run_version(&mut fixture, env!("CARGO_PKG_VERSION"));
    assert_eq!([3 * HOUR, 4 * HOUR - 1].map(|now| rules_at(&mut fixture, now)), [8, 8]);
    assert_eq!(fixture.ledger.upgrade_finishes_at(), Some(UnixMs(4 * HOUR)));
    assert!(fixture.ledger.check_rules(RULES, UnixMs(0)).unwrap_err().contains("--finish"));
    assert_eq!(rules_at(&mut fixture, 4 * HOUR), RULES);
    assert_eq!(fixture.ledger.check_rules(RULES, UnixMs(0)), Ok(()));
}

#[test]
fn a_late_step_does_not_undo_the_end_of_an_upgrade() {
    let mut fixture = upgraded();
    let late = fixture.ledger.continue_upgrade(UnixMs(HOUR)).unwrap();
    fixture.apply(fixture.ledger.finish_upgrade().unwrap());
    fixture.apply(late);
    assert_eq!((fixture.ledger.rules(), fixture.ledger.upgrade_finishes_at()), (RULES, None));
}

#[test]
fn a_node_that_is_too_old_counts_only_beside_one_that_lets_it_in() {
    for too_old in ["0.1.0", "0.5.0", "0.6.0", "0.7.0"] {
        let mut fixture = removed_nodes::with_n2();
        run_version_on(&mut fixture, 2, too_old);
        assert_eq!(fixture.ledger.rules(), 8);

        run_version(&mut fixture, "0.8.0");
        assert_eq!(fixture.ledger.rules(), 7);
        fixture.apply(fixture.ledger.begin_upgrade().unwrap());

        run_version(&mut fixture, env!("CARGO_PKG_VERSION"));
        assert_eq!(fixture.ledger.rules(), 8, "this version does not go back that far");
        fixture.apply(fixture.ledger.begin_upgrade().unwrap());
        assert_eq!(fixture.ledger.begin_upgrade(), None);
    }
}

#[test]
fn a_node_with_resources_can_report_its_version_under_the_rules_of_an_older_upgrade() {
    let report = |fields: Fields<of::NodeFacts>| {
        let Record::NodeUp { node, incarnation, mut facts } = up(1, 1, 1) else { unreachable!() };
        facts.fields = fields;
        Record::NodeUp { node, incarnation, facts }
    };
    assert!(Ledger::allows(5, &report(Fields::of(field::Units(Default::default())))));
    // Any field of the rules 8 will do.
    assert!(Ledger::allows(7, &report(serde_json::from_str(r#"[{"ephemeral":null}]"#).unwrap())));
    assert!(!Ledger::allows(6, &Record::LeaseEnds(Vec::new())));
    assert!(!Ledger::allows(5, &Record::MajorityWasLost(1)));
}
