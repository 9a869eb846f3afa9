//! Sign-on: a person proves who they are to an OpenID Connect provider, and gets a short-lived token.
//!
//! ```text
//!   flows ─► provider ─► person ──────────► logins
//!            ID token    name and groups    rules, then a token in the journal
//! ```
//!
//! Only the last step writes anything. A refusal has the status 401, because a 403 would come into the audit trail.

pub(crate) mod flows;
pub(crate) mod logins;
mod person;
mod provider;
pub(crate) mod settings;
pub(crate) mod setup;
pub(crate) mod terminal;
mod throttle;

pub(crate) use provider::ProviderAccess;

use crate::http::problem::{Problem, ProblemKind};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::DocumentId;

/// Returns the secrets that sign-on needs.
pub(crate) fn secrets(ledger: &Ledger) -> Vec<DocumentId> {
    let stored = settings::Stored::read(ledger);
    stored.iter().flat_map(|stored| stored.settings.secrets()).map(|(_, id)| id).collect()
}

fn refused(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Unauthorized, detail)
}

fn not_set_up() -> Problem {
    let detail = "single sign-on isn't set up on this cluster; use an API token, or configure sign-on with \
         `relais sign-on set -f FILE`";
    Problem::new(ProblemKind::NotFound, detail)
}
