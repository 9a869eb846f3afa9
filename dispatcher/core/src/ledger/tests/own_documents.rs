//! Documents that the cluster writes itself, their owners, and their way out of the settings of version 0.5.0.

use super::merge::split_pair;
use super::*;
use relais_protocol::access::document::{DocumentChange, DocumentKind, SECRET_KEY};
use relais_protocol::fields::Owner;
use relais_protocol::old_form::copy_mark_name;
use relais_protocol::schedules::schedule::Overlap;

fn copy_schedule(name: &str) -> Record {
    let Record::ScheduleSet(mut set) = schedules::set(name, "0 0 * * *", Overlap::Allow) else { unreachable!() };
    set.schedule.job.kind = "copy".into();
    Record::ScheduleSet(set)
}

fn mark(name: &str, text: &str) -> Record {
    let id = DocumentKind::CopyMark.named(&format!("copy_success_{name}"));
    Record::DocumentChanged(Box::new(DocumentChange::put(id, text.into(), Some(Owner::Schedule(name.into())))))
}

fn removal(name: &str) -> Record {
    Record::ScheduleRemoved(ScheduleName::parse(name).unwrap())
}

/// Returns the texts of all marks that have a row.
fn marks(fixture: &mut Fixture) -> Vec<String> {
    let rows =
        fixture.load_snapshot().documents.all_rows().into_iter().filter(|row| row.id.kind == DocumentKind::CopyMark);
    let mut texts: Vec<String> = rows.map(|row| row.content.unwrap_or_default().text).collect();
    texts.sort();
    texts
}

impl Fixture {
    /// Applies an entry that version 0.5.0 has written.
    fn replay(&mut self, record: Record) {
        self.index += 1;
        self.ledger.apply_batch(Index(self.index), Batch { rules: 5, ..self.batch(vec![record]) });
    }

    fn replay_setting(&mut self, key: &str, value: &str) {
        self.replay(Record::Setting { key: key.to_owned(), value: value.to_owned() });
    }
}

#[test]
fn documents_are_deleted_with_their_owner() {
    let mut fixture = Fixture::new(1);
    for record in [copy_schedule("a"), copy_schedule("b"), mark("a", "a1"), mark("b", "b1"), mark("a", "a2")] {
        fixture.apply(record);
    }
    assert_eq!(marks(&mut fixture), ["a2", "b1"]);
    fixture.apply(removal("a"));
    fixture.apply(mark("a", "of a job that was still running"));
    assert_eq!(marks(&mut fixture), ["b1"]);
}

#[test]
fn a_merge_keeps_the_later_mark_and_none_without_an_owner() {
    let [mut loser, mut winner] = split_pair(|fixture: &mut Fixture| {
        for name in ["a", "b", "c"] {
            fixture.apply(copy_schedule(name));
            fixture.apply(mark(name, "before"));
        }
    });
    for record in [mark("a", "earlier"), removal("b")] {
        winner.apply(record);
    }
    loser.now = winner.now + 1_000;
    for record in [mark("a", "later"), mark("b", "orphan"), removal("c"), copy_schedule("d"), mark("d", "new")] {
        loser.apply(record);
    }
    winner.merge_with(&loser);
    assert_eq!(marks(&mut winner), ["later", "new"]);
    assert_eq!(winner.ledger.audit_entries(None, 9), [], "no conflict that anybody could resolve");
}

#[test]
fn old_settings_become_documents_with_the_first_entry_of_later_rules() {
    let mut fixture = Fixture::new(1);
    upgrade::run_version(&mut fixture, "0.5.0");
    fixture.replay(copy_schedule("a"));
    let (row, _) = fixture.ledger.schedules().next().unwrap();
    let id = DocumentKind::CopyMark.named(&copy_mark_name(row, &row.schedule.job.payload));
    fixture.replay_setting(&id.name, "a1");
    fixture.replay_setting("copy_success_edited", "of another payload");
    fixture.replay_setting(SECRET_KEY, "7 0");
    let assert_readable = |ledger: &Ledger| {
        assert_eq!(ledger.own_document(&id), Some("a1"));
        let without_replica = Ledger::from_cluster_metadata(&ledger.cluster_metadata(), Index(1));
        assert_eq!([ledger, &without_replica].map(|ledger| ledger.current_key().map(|key| key.id)), [Some(7); 2]);
    };
    assert_readable(&fixture.load_snapshot());
    assert!(fixture.ledger.documents.all_rows().is_empty(), "the rows are those that version 0.5.0 had");

    fixture.apply(fixture.ledger.begin_upgrade().unwrap());
    let loaded = fixture.load_snapshot();
    assert_readable(&loaded);
    assert_eq!(loaded.setting_rows().map(|row| &row.key).collect::<Vec<_>>(), ["upgrade_rules"]);
    fixture.apply(removal("a"));
    assert_eq!(marks(&mut fixture), ["of another payload"]);
}

#[test]
fn a_setting_from_a_side_that_has_not_finished_the_upgrade_replaces_no_later_document() {
    let mut fixture = Fixture::new(1);
    fixture.apply(copy_schedule("a"));
    fixture.apply(mark("a", "later"));
    let (key, changed) = ("copy_success_a".to_owned(), fixture.ledger.stamp());
    fixture.ledger.store_setting(SettingRow { key, value: "earlier".into(), changed, fields: Default::default() });
    fixture.apply(Record::Tick);
    assert_eq!(marks(&mut fixture), ["later"]);
    assert_eq!(fixture.ledger.own_document(&DocumentKind::CopyMark.named("copy_success_a")), Some("later"));
}

#[test]
fn a_token_keeps_its_queues_and_its_revocation_through_an_upgrade() {
    let mut fixture = Fixture::new(1);
    fixture.replay(audit_trail::limited_token(1, "old"));
    assert!(fixture.ledger.overlay.read(&tables::key(tables::LIMITED_TOKEN, &1_u64.to_be_bytes())).is_some());
    fixture.apply(audit_trail::limited_token(2, "new"));
    let loaded = fixture.load_snapshot();
    assert_eq!(loaded.tokens().map(|token| token.queues()[0].as_str()).collect::<Vec<_>>(), ["old", "new"]);
    assert_eq!(loaded.cluster_metadata().tokens, []);
    [1, 2].into_iter().for_each(|id| drop(fixture.apply(Record::TokenRevoked { id })));
    assert_eq!(fixture.load_snapshot().tokens().count(), 0);
}
