//! New rules are used only when the upgrade is finished.

use super::*;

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
    run_version(&mut fixture, "0.9.0");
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
    assert_eq!(rules_at(&mut fixture, HOUR), 9);
    run_version(&mut fixture, "0.9.0");
    assert_eq!((rules_at(&mut fixture, 2 * HOUR), fixture.ledger.upgrade_finishes_at()), (9, None));
    run_version(&mut fixture, env!("CARGO_PKG_VERSION"));
    assert_eq!([3 * HOUR, 4 * HOUR - 1].map(|now| rules_at(&mut fixture, now)), [9, 9]);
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
fn a_cluster_that_was_stopped_during_an_earlier_upgrade_uses_the_rules_of_the_last_release() {
    for too_old in ["0.1.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"] {
        let mut fixture = removed_nodes::with_n2();
        run_version_on(&mut fixture, 2, too_old);
        run_version(&mut fixture, "0.9.0");
        fixture.apply(Record::Setting { key: "upgrade_rules".into(), value: "8".into() });
        assert_eq!(fixture.ledger.rules(), 9, "no node has reported its new version yet");
        assert_eq!(fixture.ledger.check_rules(9, UnixMs(0)), Ok(()));

        fixture.apply(fixture.ledger.begin_upgrade().unwrap());
        assert_eq!(fixture.ledger.begin_upgrade(), None);
        run_version(&mut fixture, env!("CARGO_PKG_VERSION"));
        assert_eq!(fixture.ledger.rules(), 9);
    }
}
