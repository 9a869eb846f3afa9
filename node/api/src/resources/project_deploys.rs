//! Records when a project was last deployed, by whom, and from which commit.

use crate::schema::Time;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::access::guard::Premise;
use relais_protocol::record::Record;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The last `apply` that changed a project or its commit.
#[derive(Serialize, ToSchema)]
pub(crate) struct ProjectDeploy {
    at: Time,
    /// The name of the token or the person. Empty if no token was used.
    by: String,
    /// The Git commit of the files, followed by `-dirty` if they had uncommitted changes.
    pub(crate) commit: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredDeploy {
    /// Tells this deploy from all others.
    pub(crate) revision: String,
    pub(crate) by: String,
    pub(crate) commit: Option<String>,
}

fn id_of(project: &str) -> DocumentId {
    DocumentKind::State.named(&format!("deploy_of_{project}"))
}

impl StoredDeploy {
    pub(crate) fn of(ledger: &Ledger, project: &str) -> Option<Self> {
        serde_json::from_str(ledger.own_document(&id_of(project))?).ok()
    }

    /// Returns the premise that nobody else deploys the project from now on.
    pub(crate) fn stays(ledger: &Ledger, project: &str) -> Premise {
        ledger.same_document(id_of(project))
    }

    pub(crate) fn record(&self, project: &str) -> Record {
        let text = serde_json::to_string(self).unwrap_or_default();
        Record::DocumentChanged(Box::new(DocumentChange::put(id_of(project), text, None)))
    }
}

impl ProjectDeploy {
    pub(crate) fn of(ledger: &Ledger, project: &str) -> Option<Self> {
        let (row, _) = ledger.document(&id_of(project))?;
        let StoredDeploy { by, commit, .. } = StoredDeploy::of(ledger, project)?;
        Some(Self { at: Time(row.updated_at), by, commit })
    }
}
