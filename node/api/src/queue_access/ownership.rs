//! Says which secrets, connections and channels the admin of some queues manages.
//!
//! The same rule holds before and after each change. So that admin can neither take over a definition nor make one that reaches
//! further than its queues.

use relais_core::ledger::Ledger;
use relais_formats::{Connection, Database, Service};
use relais_protocol::access::document::{Document, DocumentId, DocumentKind};
use relais_protocol::queues::queue::{QueuePattern, covers};
use relais_spec::access::secrets_of;

/// Returns why an admin of these queues does not manage a definition, in words that can follow its name.
pub(crate) fn why_not_managed(
    ledger: &Ledger,
    admin_queues: &[QueuePattern],
    kind: DocumentKind,
    definition: &Document,
) -> Option<String> {
    if admin_queues.is_empty() {
        return None;
    }
    if !covers(admin_queues, &definition.queues) {
        return Some(format!("is not limited to {}", super::in_words(admin_queues)));
    }
    if kind == DocumentKind::Secret {
        return None;
    }

    let Ok(secrets) = secrets_of(definition) else { return Some("has unreadable settings".to_owned()) };
    if Connection::stored(&definition.text).is_ok_and(|connection| opens_files_of_nodes(&connection)) {
        return Some("gives access to files on the nodes".to_owned());
    }

    // Whoever chooses the host gets the value.
    let is_shared =
        |id: &DocumentId| ledger.document(id).is_some_and(|(_, secret)| !covers(admin_queues, &secret.queues));
    let shared = secrets.into_iter().find(is_shared)?.name;
    Some(format!("sends the secret `{shared}`, which is not limited to {}", super::in_words(admin_queues)))
}

fn opens_files_of_nodes(connection: &Connection) -> bool {
    match connection.service {
        Service::File(_) | Service::Database(Database::Sqlite(_)) => true,
        Service::S3(_) | Service::Azure(_) | Service::Http(_) | Service::Sftp(_) => false,
        Service::Database(Database::Postgres(_) | Database::Mysql(_) | Database::Mssql(_)) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_core::rows::MemoryRows;
    use std::sync::Arc;

    #[test]
    fn the_admin_of_a_team_does_not_manage_an_unreadable_definition() {
        let ledger = Ledger::new(Arc::new(MemoryRows::default()));
        let queues = vec![QueuePattern::parse("sales").unwrap()];
        let why = |text: &str| {
            let channel = Document { text: text.to_owned(), queues: queues.clone(), ..Document::default() };
            why_not_managed(&ledger, &queues, DocumentKind::Channel, &channel)
        };

        assert_eq!(why(r#"{"type":"webhook","url":"https://example.org"}"#), None);
        for text in ["[", r#"{"type":"newer","key":[{"secret":"shared"}]}"#] {
            assert_eq!(why(text).as_deref(), Some("has unreadable settings"));
        }
    }
}
