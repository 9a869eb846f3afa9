//! Says which secrets, connections and channels the admin of some queues manages.
//!
//! The same rule holds before and after each change. So that admin can neither take over a definition nor make one that reaches
//! further than its queues.

use relais_copy_spec::{Connection, Database, Service};
use relais_core::ledger::Ledger;
use relais_protocol::document::{Document, DocumentKind};
use relais_protocol::queue::{QueuePattern, covers};
use relais_spec::channel::secrets_in;
use serde_json::{Map, Value};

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

    let settings: Map<String, Value> = serde_json::from_str(&definition.text).unwrap_or_default();
    if kind == DocumentKind::Connection && opens_files_of_nodes(&settings) {
        return Some("gives access to files on the nodes".to_owned());
    }

    // Whoever chooses the host gets the value.
    let is_shared = |name: &String| {
        let secret = ledger.document(&DocumentKind::Secret.named(name));
        secret.is_some_and(|(_, secret)| !covers(admin_queues, &secret.queues))
    };
    let shared = secrets_in(&settings).into_iter().find(is_shared)?;
    Some(format!("sends the secret `{shared}`, which is not limited to {}", super::in_words(admin_queues)))
}

fn opens_files_of_nodes(settings: &Map<String, Value>) -> bool {
    let Ok(connection) = Connection::parse(&settings.clone().into()) else { return true };
    match connection.service {
        Service::File(_) | Service::Database(Database::Sqlite(_)) => true,
        Service::S3(_) | Service::Azure(_) | Service::Http(_) | Service::Sftp(_) => false,
        Service::Database(Database::Postgres(_) | Database::Mysql(_) | Database::Mssql(_)) => false,
    }
}
