//! The commands for logins, tokens, secrets and the audit trail.

pub(crate) mod audit;
pub(crate) mod context;
pub(crate) mod login;
pub(crate) mod logout;
pub(crate) mod secrets;
pub(crate) mod sign_on;
pub(crate) mod token;
pub(crate) mod whoami;
