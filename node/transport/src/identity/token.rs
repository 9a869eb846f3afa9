//! Join tokens and API tokens. The journal stores only their hashes.
//!
//! A join token is `rl1.` followed by URL-safe base64. That contains the SHA-256 hash of the CA certificate, a secret
//! of 128 bits, the expiry time, and a checksum, which detects tokens that were copied incompletely. An API token is
//! `rlt_` followed by 160 random bits.

use super::{IdentityError, sha256};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use relais_host::entropy::secret_bytes;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use subtle::ConstantTimeEq;

const JOIN_PREFIX: &str = "rl1.";
const API_PREFIX: &str = "rlt_";
const SECRET: usize = 16;
const API_SECRET: usize = 20;
const CHECK: usize = 4;
const BODY: usize = 32 + SECRET + 8;

/// The reasons why a join token is rejected before it is sent anywhere.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text does not have the format of a join token.
    #[error(
        "this is not a join token (`rl1.` followed by {BASE64_LEN} characters); copy the whole line that `relais token \
         create` prints"
    )]
    Format,
    /// The token is incomplete or mistyped.
    #[error("the join token is incomplete or mistyped; copy the whole line that `relais token create` prints")]
    Damaged,
    /// The token has expired.
    #[error(
        "the join token expired at {at} (this machine's clock says {now}); create a new token with `relais token create`, or \
         correct the clock"
    )]
    Expired {
        /// When it expired.
        at: UnixMs,
        /// The time on this node.
        now: UnixMs,
    },
}

const BASE64_LEN: usize = (BODY + CHECK) / 3 * 4;

/// The SHA-256 hash of a secret. Comparisons take constant time.
#[derive(Clone, Copy, Eq, Serialize, Deserialize)]
pub struct SecretHash(pub [u8; 32]);

/// A join token. It allows its holder to add a node to the cluster, and contains the hash of the CA to trust.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The SHA-256 hash of the CA certificate (DER).
    pub ca_sha256: [u8; 32],
    /// The secret. Only [`JoinToken::text`] and [`JoinToken::secret`] reveal it.
    secret: [u8; SECRET],
    /// When the token expires.
    pub expires: UnixMs,
}

/// A bearer token of the HTTP API.
#[derive(Clone)]
pub struct ApiToken(String);

impl JoinToken {
    /// Creates a token for the cluster of this CA.
    ///
    /// # Errors
    /// If the system returns no random numbers.
    pub fn create(ca_sha256: [u8; 32], expires: UnixMs) -> Result<Self, IdentityError> {
        Ok(Self { ca_sha256, secret: secret_bytes()?, expires })
    }

    /// Returns the text of the token. It contains the secret.
    #[must_use]
    pub fn text(&self) -> String {
        let mut bytes = Vec::with_capacity(BODY + CHECK);
        bytes.extend_from_slice(&self.ca_sha256);
        bytes.extend_from_slice(&self.secret);
        bytes.extend_from_slice(&self.expires.0.to_be_bytes());
        let check = sha256(&bytes);
        bytes.extend_from_slice(&check[..CHECK]);
        format!("{JOIN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Parses a token and checks that it has not expired.
    ///
    /// # Errors
    /// See [`TokenError`].
    pub fn parse(text: &str, now: UnixMs) -> Result<Self, TokenError> {
        let token: Self = text.parse()?;
        if now >= token.expires {
            return Err(TokenError::Expired { at: token.expires, now });
        }
        Ok(token)
    }

    /// Returns the secret. Send it only to a node whose certificate was verified.
    #[must_use]
    pub fn secret(&self) -> [u8; SECRET] {
        self.secret
    }

    /// Returns the hash of the secret, for the journal.
    #[must_use]
    pub fn secret_hash(&self) -> SecretHash {
        SecretHash::of(&self.secret)
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let body = text.trim().strip_prefix(JOIN_PREFIX).ok_or(TokenError::Format)?;
        let bytes = URL_SAFE_NO_PAD.decode(body).map_err(|_| TokenError::Damaged)?;
        let (body, check) = bytes.split_at_checked(BODY).ok_or(TokenError::Damaged)?;
        if sha256(body)[..CHECK] != *check {
            return Err(TokenError::Damaged);
        }
        let (mut ca_sha256, mut secret, mut expires) = ([0; 32], [0; SECRET], [0; 8]);
        ca_sha256.copy_from_slice(&body[..32]);
        secret.copy_from_slice(&body[32..32 + SECRET]);
        expires.copy_from_slice(&body[32 + SECRET..]);
        Ok(Self { ca_sha256, secret, expires: UnixMs(u64::from_be_bytes(expires)) })
    }
}

impl ApiToken {
    /// Creates a new token.
    ///
    /// # Errors
    /// If the system returns no random numbers.
    pub fn create() -> Result<Self, IdentityError> {
        let secret: [u8; API_SECRET] = secret_bytes()?;
        Ok(Self(format!("{API_PREFIX}{}", hex::encode(secret))))
    }

    /// Returns the text of the token: a secret, to be shown only once.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Returns the hash of the token, for the journal.
    #[must_use]
    pub fn secret_hash(&self) -> SecretHash {
        SecretHash::of(self.0.as_bytes())
    }
}

impl SecretHash {
    /// Returns the hash of a secret, or of any text that a client has sent as one.
    #[must_use]
    pub fn of(secret: &[u8]) -> Self {
        Self(sha256(secret))
    }
}

impl PartialEq for SecretHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl fmt::Display for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretHash({self})")
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken(expires {})", self.expires)
    }
}

impl fmt::Debug for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApiToken(secret)")
    }
}
