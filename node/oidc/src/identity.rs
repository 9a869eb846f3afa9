//! Reads what the provider says about a person, from the ID token and the user info.

use crate::Error;
use crate::id_token::{Expected, IdToken, invalid, subject_in};
use crate::provider::{Provider, Tokens, read};
use openidconnect::core::CoreJsonWebKeySet;
use serde_json::Value;
use std::time::Duration;

/// The verified claims about a person.
pub struct Identity {
    subject: String,
    id_token: Value,
    /// Null if the ID token has all that is needed, or the provider has refused it.
    user_info: Value,
    refusal_of_user_info: Option<String>,
}

impl Identity {
    /// Returns the provider's id of the person.
    #[must_use]
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// Says how the provider has refused the user info, if it has.
    #[must_use]
    pub fn refusal_of_user_info(&self) -> Option<&str> {
        self.refusal_of_user_info.as_deref()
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
        let token = IdToken::parse(&tokens.id_token)?;
        let keys = self.keys_for(&token, client_id).await?;
        let expected =
            Expected { issuer: &self.metadata.issuer, client_id, nonce: tokens.expected_nonce.as_deref(), now };
        let id_token = token.verify(&keys, &expected)?;

        let subject = subject_in(&id_token).ok_or_else(|| invalid("it has no subject"))?;
        let mut identity = Identity { subject, id_token, user_info: Value::Null, refusal_of_user_info: None };
        if wanted.iter().any(|name| identity.claim(name).is_none() && !identity.is_left_out(name)) {
            self.add_user_info(&mut identity, tokens).await?;
        }
        Ok(identity)
    }

    /// Only a person who has just signed in gets here. So there is no need for a cache, and a change of keys counts at once.
    async fn keys_for(&self, token: &IdToken<'_>, client_id: &str) -> Result<CoreJsonWebKeySet, Error> {
        let keys = self.keys().await?;
        if token.has_key_in(&keys) {
            return Ok(keys);
        }

        // Entra ID lists the key of an application only to those who name the application.
        let named = [("appid", client_id)];
        match Self::discover_with(self.http.clone(), &self.metadata.issuer, &named).await {
            Ok(of_application) if of_application.metadata.jwks_uri != self.metadata.jwks_uri => {
                of_application.keys().await
            }
            _ => Ok(keys),
        }
    }

    async fn keys(&self) -> Result<CoreJsonWebKeySet, Error> {
        read(self.http.get(self.metadata.jwks_uri.clone()), "key set").await
    }

    /// A provider such as AD FS refuses the user info to everybody, and the rules may not need it. But if the provider fails, the
    /// login fails, too: the person would lose their groups.
    async fn add_user_info(&self, identity: &mut Identity, tokens: &Tokens) -> Result<(), Error> {
        let (Some(endpoint), Some(access_token)) = (&self.metadata.userinfo_endpoint, &tokens.access_token) else {
            return Ok(());
        };

        match read::<Value>(self.http.get(endpoint.clone()).bearer_auth(access_token), "user info").await {
            Ok(info) if subject_in(&info).as_ref() == Some(&identity.subject) => identity.user_info = info,
            Ok(_) => return Err(invalid("the user info is for a different subject")),
            Err(refusal @ Error::Refused { .. }) => identity.refusal_of_user_info = Some(refusal.to_string()),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
