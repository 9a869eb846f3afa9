//! Remembers the last message that a channel, or one of its addresses, has missed. The message itself is gone by then.

use crate::base::node::Node;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::record::Record;

/// A loss is shown for so long, in ms, unless its channel is set again or passes a test.
const SHOWN_FOR_MS: u64 = 7 * 24 * 3_600_000;

fn id_of(channel: &str) -> DocumentId {
    DocumentKind::State.named(&format!("missed_by_{channel}"))
}

pub(super) async fn note(node: &Node, channel: &str, reason: &str) {
    let change = DocumentChange::put(id_of(channel), reason.to_owned(), None);
    // If this fails, the log still has the loss.
    drop(node.commit_here(vec![Record::DocumentChanged(Box::new(change))]).await);
}

pub(super) async fn forget(node: &Node, channel: &str) {
    let is_noted = node.ledger.read().document(&id_of(channel)).is_some();
    if is_noted {
        let change = DocumentChange { content: None, ..DocumentChange::put(id_of(channel), String::new(), None) };
        drop(node.commit_here(vec![Record::DocumentChanged(Box::new(change))]).await);
    }
}

pub(super) fn warnings(ledger: &Ledger) -> impl Iterator<Item = String> {
    ledger.documents(DocumentKind::Channel).filter_map(move |(channel, _)| {
        let name = &channel.id.name;
        let (loss, reason) = ledger.document(&id_of(name))?;
        let at = loss.updated_at;
        if at < channel.updated_at || ledger.now().since(at) > SHOWN_FOR_MS {
            return None;
        }

        let advice = format!("see `relais alerts`, fix the channel, and test it with `relais channels test {name}`");
        Some(format!("the channel `{name}` did not receive an alert at {at}: {}; {advice}", reason.text))
    })
}
