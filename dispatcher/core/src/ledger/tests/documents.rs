//! Documents that an administrator sets.

use super::merge::split_pair;
use super::*;
use relais_protocol::access::document::{Document, DocumentChange, DocumentKind::Secret};
use relais_protocol::record::Reseal;

fn change(name: &str, version: u64, text: Option<&str>) -> Record {
    let content = text.map(|text| Document { text: text.to_owned(), queues: Vec::new(), nodes: Default::default() });
    Record::DocumentChanged(Box::new(DocumentChange {
        id: Secret.named(name),
        version,
        content,
        fields: Default::default(),
    }))
}

fn all(ledger: &Ledger) -> Vec<String> {
    ledger.documents(Secret).map(|(row, secret)| format!("{}={}", row.id.name, secret.text)).collect()
}

#[test]
fn a_late_record_never_brings_an_old_value_back() {
    let reseal = |old: &str| {
        Record::SecretResealed(Box::new(Reseal { id: Secret.named("a"), old: old.into(), new: format!("{old}'") }))
    };
    let mut fixture = Fixture::new(1);
    for record in
        [change("a", 1, Some("x")), change("a", 2, Some("y")), change("a", 1, Some("x")), reseal("y"), reseal("x")]
    {
        fixture.apply(record);
    }
    assert_eq!(all(&fixture.load_snapshot()), ["a=y'"]);
    fixture.apply(change("a", 3, None));
    fixture.apply(change("a", 2, Some("y")));
    assert_eq!((all(&fixture.ledger).len(), fixture.ledger.next_version(&Secret.named("a"))), (0, 4));
}

#[test]
fn a_merge_keeps_the_changes_and_deletions_of_both_sides() {
    let [mut loser, mut winner] = split_pair(|fixture: &mut Fixture| {
        for name in ["a", "b", "c"] {
            fixture.apply(change(name, 1, Some("old")));
        }
    });
    loser.apply(change("a", 2, None));
    loser.apply(change("b", 2, Some("new")));
    loser.apply(Record::DocumentUsed(Box::new(Secret.named("c")), JobId(1)));
    winner.apply(change("c", 2, None));
    winner.apply(change("d", 1, Some("new")));
    winner.merge_with(&loser);
    assert_eq!(all(&winner.ledger), ["b=new", "d=new"]);
}

#[test]
fn the_change_that_is_later_by_the_clock_wins_on_either_side_and_is_listed() {
    use relais_protocol::queues::queue::{QueueChange, QueueCommand};
    let set_all = |side: &mut Fixture, version: u64, text: &str| {
        side.apply(change("changed", version, Some(text)));
        side.apply(change("deleted", version, (text != "later").then_some(text)));
        side.apply(Record::Setting { key: "name".into(), value: text.into() });
        let act = QueueCommand::Pause(text == "later");
        side.apply(Record::Queue(Box::new(QueueChange { queue: QueueName::default(), act })));
    };
    for later in [0, 1] {
        let mut sides = split_pair(|fixture: &mut Fixture| {
            set_all(fixture, 1, "old");
            fixture.apply(change("used", 1, Some("old")));
        });
        set_all(&mut sides[1 - later], 2, "mistyped");
        set_all(&mut sides[1 - later], 3, "earlier");
        sides[1 - later].apply(change("used", 2, Some("new")));
        sides[later].now += 1_000;
        set_all(&mut sides[later], 2, "later");
        sides[later].apply(Record::DocumentUsed(Box::new(Secret.named("used")), JobId(1)));
        let [loser, mut winner] = sides;
        for _ in 0..2 {
            winner.merge_with(&loser);
            assert_eq!(all(&winner.ledger), ["changed=later", "used=new"]);
            assert_eq!(winner.ledger.settings().name, "later");
            let entries = winner.ledger.audit_entries(None, 99).into_iter();
            let mut listed: Vec<String> =
                entries.map(|row| format!("{} {}", row.entry.action, row.entry.target)).collect();
            listed.sort();
            let objects = ["queue `default`", "secret `changed`", "secret `deleted`", "setting `name`"];
            assert_eq!(listed, objects.map(|object| format!("mergeConflict {object}")));
        }
    }
}

#[test]
fn a_stored_job_names_secrets_only_if_it_was_accepted_so() {
    use relais_protocol::fields::{Fields, field};
    let spec = |kind: &str, name: &str, options: JobOptions| {
        let Record::Submit(submit) = submit(1, options) else { unreachable!() };
        JobSpec { kind: kind.into(), payload: format!(r#"{{"env": {{"A": {{"secret": "{name}"}}}}}}"#), ..submit.spec }
    };
    let mut fixture = Fixture::new(1);
    let term = fixture.ledger.dispatcher_term();
    let records = vec![change("old", 1, Some("x"))];
    fixture.index += 1;
    let batch = Batch { rules: 5, generation: term.generation, epoch: term.epoch, stamp: UnixMs(0), records };
    fixture.ledger.apply_batch(Index(fixture.index), batch);
    fixture.apply(change("old", 2, None));
    fixture.apply(change("new", 1, Some("x")));
    let marked = JobOptions { fields: Fields::of(field::NamesSecrets(())), ..JobOptions::default() };
    let names = |kind, name, options| fixture.ledger.names_secrets(&spec(kind, name, options));
    assert!(names("external", "old", JobOptions::default()), "a job of 0.5.0");
    assert!(!names("external", "new", JobOptions::default()), "a job of 0.1.0, and a later secret of the same name");
    assert!(!names("external", "vault", JobOptions::default()), "a job of 0.1.0");
    assert!(names("external", "new", marked) && names("exec", "new", JobOptions::default()));
}
