//! The client of an OpenID Connect provider: discovery, the code flow with PKCE, and the device flow.
//!
//! No step keeps state, so a login can begin at one node and end at another. The library `openidconnect` reads keys and
//! verifies signatures. It is heavily generic, so its types stay inside this package and are compiled only once.

mod code_flow;
mod device_flow;
mod id_token;
mod identity;
mod provider;

pub use code_flow::Verifier;
pub use device_flow::{DeviceCode, Poll};
pub use identity::Identity;
pub use provider::{Client, Provider, Tokens, check_url};

/// Why a step of a login has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No answer has arrived. Trying again can help.
    #[error("the provider isn't responding")]
    Unreachable(#[from] reqwest::Error),
    /// The provider is out of order, or is not what the settings say.
    #[error("{0}")]
    Unusable(String),
    /// The provider has answered with an error of OAuth, or has refused a credential without one.
    #[error("the provider returned `{code}` ({description})")]
    Refused {
        /// Such as `invalid_grant`.
        code: String,
        /// The provider's own words.
        description: String,
    },
    /// What the provider says about the person has failed a check.
    #[error("the ID token is not valid: {0}")]
    Invalid(String),
}
