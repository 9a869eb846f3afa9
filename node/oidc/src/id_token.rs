//! Checks an ID token as section 3.1.3.7 of OpenID Connect Core says.
//!
//! The library's own type for it fails if any standard claim has an unusual form, even one that nobody needs. So the library only
//! verifies the signature, and this module reads no other claims than those that it checks.

use crate::Error;
use crate::provider::quote;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openidconnect::JsonWebKey;
use openidconnect::core::{CoreJsonWebKey, CoreJsonWebKeySet, CoreJwsSigningAlgorithm as Algorithm};
use serde_json::Value;
use std::fmt::Display;
use std::time::Duration;

/// None of these has a shared key, so the client secret can't sign a token.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RsaSsaPkcs1V15Sha256,
    Algorithm::RsaSsaPkcs1V15Sha384,
    Algorithm::RsaSsaPkcs1V15Sha512,
    Algorithm::RsaSsaPssSha256,
    Algorithm::RsaSsaPssSha384,
    Algorithm::RsaSsaPssSha512,
    Algorithm::EcdsaP256Sha256,
    Algorithm::EcdsaP384Sha384,
    Algorithm::EdDsa,
];
/// How far the provider's clock may be ahead.
const CLOCK_LEAD_MAX: Duration = Duration::from_secs(300);

/// What the claims must say.
pub(crate) struct Expected<'a> {
    pub(crate) issuer: &'a str,
    pub(crate) client_id: &'a str,
    /// The device flow has none.
    pub(crate) nonce: Option<&'a str>,
    /// The time since 1970.
    pub(crate) now: Duration,
}

/// A token that is not verified yet.
pub(crate) struct IdToken<'a> {
    header: Value,
    claims: Value,
    signed_text: &'a str,
    signature: Vec<u8>,
}

pub(crate) fn invalid(why: impl Display) -> Error {
    Error::Invalid(quote(&why.to_string()))
}

/// Some providers number their people.
pub(crate) fn subject_in(claims: &Value) -> Option<String> {
    match &claims["sub"] {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) if number.is_u64() => Some(number.to_string()),
        _ => None,
    }
}

impl<'a> IdToken<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, Error> {
        let [header, claims, signature] = text.split('.').collect::<Vec<_>>()[..] else {
            return Err(invalid("it is not a signed three-part token; turn off ID token encryption at the provider"));
        };
        let bytes = |part: &str| URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).map_err(invalid);
        let json = |part: &str| serde_json::from_slice::<Value>(&bytes(part)?).map_err(invalid);

        let signed_text = &text[..header.len() + 1 + claims.len()];
        Ok(Self { header: json(header)?, claims: json(claims)?, signed_text, signature: bytes(signature)? })
    }

    /// A token that names no key may be signed with any.
    fn keys_in<'k>(&self, keys: &'k CoreJsonWebKeySet) -> impl Iterator<Item = &'k CoreJsonWebKey> {
        let named = self.header["kid"].as_str();
        keys.keys().iter().filter(move |key| named.is_none() || key.key_id().map(|id| id.as_str()) == named)
    }

    pub(crate) fn has_key_in(&self, keys: &CoreJsonWebKeySet) -> bool {
        self.keys_in(keys).next().is_some()
    }

    /// Returns all claims, if the token is valid.
    pub(crate) fn verify(self, keys: &CoreJsonWebKeySet, expected: &Expected<'_>) -> Result<Value, Error> {
        self.check_signature(keys)?;
        self.check_parties(expected)?;
        self.check_times(expected.now)?;
        if expected.nonce.is_some_and(|nonce| self.claims["nonce"] != nonce) {
            return Err(invalid("its nonce doesn't match this login attempt"));
        }
        Ok(self.claims)
    }

    fn check_signature(&self, keys: &CoreJsonWebKeySet) -> Result<(), Error> {
        let named = &self.header["alg"];
        let algorithm = serde_json::from_value(named.clone()).ok().filter(|algorithm| ALGORITHMS.contains(algorithm));
        let Some(algorithm) = algorithm else {
            return Err(invalid(format!(
                "it is signed with the unsupported algorithm {named}; choose RS256 or ES256 at the provider"
            )));
        };
        if self.header.get("crit").is_some() {
            return Err(invalid("its signature requires an unsupported extension"));
        }

        let has_signed = |key: &CoreJsonWebKey| {
            key.verify_signature(&algorithm, self.signed_text.as_bytes(), &self.signature).is_ok()
        };
        if self.keys_in(keys).any(has_signed) {
            Ok(())
        } else {
            Err(invalid("its signature doesn't match any of the provider's keys"))
        }
    }

    fn check_parties(&self, expected: &Expected<'_>) -> Result<(), Error> {
        let Expected { issuer, client_id, .. } = *expected;
        if self.claims["iss"] != issuer {
            return Err(invalid(format!("Invalid issuer {}", self.claims["iss"])));
        }

        let audience = &self.claims["aud"];
        let audiences = audience.as_array().map_or(std::slice::from_ref(audience), Vec::as_slice);
        let is_for_client = match &self.claims["azp"] {
            Value::Null => audiences.len() == 1,
            party => party == client_id,
        };
        if !is_for_client || audiences.iter().all(|audience| audience != client_id) {
            return Err(invalid("it was issued for another audience; `aud` and `azp` must be the client id"));
        }
        Ok(())
    }

    fn check_times(&self, now: Duration) -> Result<(), Error> {
        const CLOCKS: &str = "check the clocks on the node and the provider";

        let end = seconds_in(&self.claims["exp"]).ok_or_else(|| invalid("its `exp` claim is missing or invalid"))?;
        if end <= now.as_secs_f64() {
            return Err(invalid(format!("it has expired; {CLOCKS}")));
        }
        if seconds_in(&self.claims["nbf"]).is_some_and(|start| start > (now + CLOCK_LEAD_MAX).as_secs_f64()) {
            return Err(invalid(format!("it is not valid yet; {CLOCKS}")));
        }
        Ok(())
    }
}

/// Reads a time since 1970, also if it is written as text.
fn seconds_in(claim: &Value) -> Option<f64> {
    let Some(text) = claim.as_str() else { return claim.as_f64() };
    let as_date = || text.parse::<jiff::Timestamp>().ok().map(|time| time.as_second() as f64);
    text.parse::<u32>().map(f64::from).ok().or_else(as_date)
}
