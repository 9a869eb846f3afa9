//! Secrets and connections.

use super::merge::split_pair;
use super::*;
use relais_protocol::definition::{Definition, DefinitionChange, DefinitionKind::Secret};
use relais_protocol::record::Reseal;

fn change(name: &str, version: u64, text: Option<&str>) -> Record {
    let content = text.map(|text| Definition { text: text.to_owned(), queues: Vec::new(), nodes: Default::default() });
    Record::DefinitionChanged(Box::new(DefinitionChange { id: Secret.named(name), version, content }))
}

fn all(ledger: &Ledger) -> Vec<String> {
    ledger.definitions(Secret).map(|(row, secret)| format!("{}={}", row.id.name, secret.text)).collect()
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
    loser.apply(Record::DefinitionUsed(Box::new(Secret.named("c")), JobId(1)));
    winner.apply(change("c", 2, None));
    winner.apply(change("d", 1, Some("new")));
    winner.merge_with(&loser);
    assert_eq!(all(&winner.ledger), ["b=new", "d=new"]);
}
