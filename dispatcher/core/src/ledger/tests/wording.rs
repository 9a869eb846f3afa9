//! Stored reasons follow the rules of their entry, and reads always use the current wording.

use super::*;
use relais_protocol::jobs::spec::Requires;
use relais_protocol::reason::{Reason, why};

fn apply_under(fixture: &mut Fixture, rules: u16, record: Record) {
    fixture.index += 1;
    let batch = Batch { rules, ..fixture.batch(vec![record]) };
    fixture.ledger.apply_batch(Index(fixture.index), batch);
}

#[test]
fn an_entry_stores_the_wording_of_its_rules() {
    let reason_under = |rules| {
        let mut fixture = Fixture::new(1);
        fixture.apply(submit(1, JobOptions::default()));
        apply_under(&mut fixture, rules, up(1, 2, 1));
        let expired = Record::LeasesExpired(vec![(JobId(1), fixture.ledger.job(JobId(1)).unwrap().attempts[0].fence)]);
        apply_under(&mut fixture, rules, expired);

        let lost = fixture.ledger.job(JobId(1)).unwrap().attempts.remove(0);
        lost.end.unwrap().error.unwrap().message
    };
    assert_eq!(reason_under(8), "its node was started again");
    assert_eq!(*reason_under(9), Reason::Text("its node restarted".to_owned()));
    assert_eq!(*reason_under(10), why::node_restarted());
}

#[test]
fn a_client_cannot_imitate_a_cancellation_that_follows_from_a_failure() {
    let cancel_under = |rules, reason: &str| {
        let mut fixture = Fixture::new(1);
        fixture.apply(submit(1, JobOptions::default()));
        apply_under(&mut fixture, rules, Record::Cancel { job: JobId(1), reason: reason.into() });
        fixture.ledger.job(JobId(1)).unwrap().cancel.unwrap()
    };
    let imitation = cancel_under(10, "its run has timed out");
    assert!(!imitation.follows_failure());
    assert_eq!(imitation.reason, "its run has timed out");

    assert!(cancel_under(9, "its run has timed out").follows_failure(), "old entries keep their meaning");
    assert_eq!(*cancel_under(10, "its retry is the job 01a2").reason, why::handed_over("01a2"));
}

#[test]
fn a_read_uses_the_current_wording_after_an_entry_with_older_rules() {
    let mut fixture = Fixture::new(1);
    apply_under(&mut fixture, 8, Record::Tick);
    let requires = Requires { kind: Some("resize".into()), ..Requires::default() };
    assert_eq!(
        fixture.ledger.why_no_node_fits(&requires).unwrap().text(),
        "no online node supports the job kind `resize`"
    );
}
