//! Who may do what: tokens, secrets and the audit trail.

pub mod audit;
pub mod document;
pub mod grant;
pub mod guard;
pub mod redaction;
pub mod secret;
pub mod token;
pub(crate) mod url_password;
