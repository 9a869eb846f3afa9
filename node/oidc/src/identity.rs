//! Verifies an ID token, and reads what the provider says about the person.

use crate::Error;
use crate::provider::{Provider, Tokens, quote, read};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openidconnect::core::{CoreIdToken, CoreIdTokenVerifier, CoreJsonWebKeySet, CoreJwsSigningAlgorithm as Algorithm};
use openidconnect::{ClaimsVerificationError, ClientId, IssuerUrl, Nonce, NonceVerifier};
use serde_json::Value;
use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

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

/// The verified claims about a person.
pub struct Identity {
    id_token: Value,
    /// Null if the ID token has all that is needed.
    user_info: Value,
}

impl Identity {
    /// Returns the provider's id of the person.
    #[must_use]
    pub fn subject(&self) -> &str {
        self.id_token["sub"].as_str().unwrap_or_default()
    }

    /// Returns a claim by its name, or by a path such as `realm_access.roles`.
    #[must_use]
    pub fn claim(&self, name: &str) -> Option<&Value> {
        find(&self.id_token, name).or_else(|| find(&self.user_info, name))
    }

    /// Returns the e-mail address, if the provider has verified it.
    #[must_use]
    pub fn verified_email(&self) -> Option<&str> {
        let is_verified = |claims: &&Value| claims["email_verified"] == true || claims["email_verified"] == "true";
        [&self.id_token, &self.user_info].into_iter().filter(is_verified).find_map(|claims| claims["email"].as_str())
    }

    /// Returns whether the provider has left a claim out and only points to it. Entra ID does that with more than 200 groups.
    #[must_use]
    pub fn is_left_out(&self, name: &str) -> bool {
        self.id_token["_claim_names"].get(name).is_some() || (name == "groups" && self.id_token["hasgroups"] == true)
    }
}

fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    // The name of a claim can be a URL, with dots of its own.
    let found = claims.get(name).or_else(|| name.split('.').try_fold(claims, |outer, part| outer.get(part)));
    found.filter(|value| !value.is_null())
}

fn invalid(why: impl Display) -> Error {
    Error::Invalid(quote(&why.to_string()))
}

impl Provider {
    /// Verifies the ID token. If it lacks one of the `wanted` claims, also asks for the user info. `now` is the time since 1970.
    ///
    /// # Errors
    /// If a check fails, or the provider does not answer.
    pub async fn identify(
        &self,
        client_id: &str,
        tokens: &Tokens,
        wanted: &[&str],
        now: Duration,
    ) -> Result<Identity, Error> {
        // Only a person who has just signed in gets here. So there is no need for a cache, and a change of keys counts at once.
        let keys = read(self.http.get(self.metadata.jwks_uri.clone()), "set of keys").await?;
        let id_token = self.verify(client_id, tokens, keys, now)?;
        let mut identity = Identity { id_token, user_info: Value::Null };

        let lacks_claims = wanted.iter().any(|name| identity.claim(name).is_none() && !identity.is_left_out(name));
        if lacks_claims && let Some(endpoint) = &self.metadata.userinfo_endpoint {
            let request = self.http.get(endpoint.clone()).bearer_auth(&tokens.access_token);
            identity.user_info = read(request, "user info").await?;
            if identity.user_info["sub"] != identity.id_token["sub"] {
                return Err(invalid("the user info is about another subject"));
            }
        }
        Ok(identity)
    }

    /// Returns all claims of a valid ID token.
    fn verify(&self, client_id: &str, tokens: &Tokens, keys: CoreJsonWebKeySet, now: Duration) -> Result<Value, Error> {
        let issuer = IssuerUrl::new(self.metadata.issuer.clone()).map_err(invalid)?;
        let verifier = CoreIdTokenVerifier::new_public_client(ClientId::new(client_id.to_owned()), issuer, keys)
            .set_allowed_algs(ALGORITHMS)
            // With several audiences, `azp` decides below.
            .set_other_audience_verifier_fn(|_| true)
            .set_time_fn(move || (UNIX_EPOCH + now).into());
        let check_nonce = |found: Option<&Nonce>| match &tokens.expected_nonce {
            Some(expected) => NonceVerifier::verify(&Nonce::new(expected.clone()), found),
            None => Ok(()),
        };

        let token: CoreIdToken = tokens.id_token.parse().map_err(invalid)?;
        let verified = token.claims(&verifier, check_nonce).map_err(|error| match error {
            ClaimsVerificationError::SignatureVerification(cause) => invalid(format!("wrong signature: {cause}")),
            other => invalid(other),
        })?;
        let is_for_client = match verified.authorized_party() {
            Some(party) => party.as_str() == client_id,
            None => verified.audiences().len() == 1,
        };
        if !is_for_client {
            return Err(invalid("it was issued for another audience; `azp` must be the client id"));
        }

        // The library's type has only the standard claims.
        let payload = tokens.id_token.split('.').nth(1).unwrap_or_default();
        let payload = URL_SAFE_NO_PAD.decode(payload).map_err(invalid)?;
        let claims: Value = serde_json::from_slice(&payload).map_err(invalid)?;
        if claims["nbf"].as_f64().is_some_and(|start| start > (now + CLOCK_LEAD_MAX).as_secs_f64()) {
            return Err(invalid("its time has not come yet; check the clocks of the node and of the provider"));
        }
        Ok(claims)
    }
}
