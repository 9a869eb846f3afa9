//! The device flow of RFC 8628, for the command line. The caller repeats [`Provider::poll`], so no node waits for the person.

use crate::Error;
use crate::code_flow::Verifier;
use crate::provider::{Client, Provider, SecretIn, Tokens};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// A login that waits for the person.
#[derive(Deserialize)]
pub struct DeviceCode {
    /// The secret with which to poll. It begins with the verifier, so that no node has to keep that.
    pub device_code: String,
    /// What the person enters or compares.
    pub user_code: String,
    /// Where the person does that. Google has its own name for this field.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    /// The same address with the user code in it.
    pub verification_uri_complete: Option<String>,
    /// The seconds for which the codes are valid.
    #[serde(default, deserialize_with = "seconds")]
    pub expires_in: Option<u32>,
    /// The seconds between two polls.
    #[serde(default, deserialize_with = "seconds")]
    pub interval: Option<u32>,
}

/// Some providers send these numbers as text.
fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    let value = Value::deserialize(from)?;
    Ok(value.as_str().map_or_else(|| value.to_string().parse(), str::parse).ok())
}

/// How far the person has come.
pub enum Poll {
    /// The person has not answered yet.
    Pending,
    /// The same, and the provider wants fewer polls.
    SlowDown,
    /// The person has signed in.
    Done(Tokens),
}

impl Provider {
    /// Begins a login.
    ///
    /// # Errors
    /// If the provider has no device flow for this client, or does not answer.
    pub async fn device_code(&self, client: &Client, scope: &str, verifier: &Verifier) -> Result<DeviceCode, Error> {
        let Some(endpoint) = &self.metadata.device_authorization_endpoint else {
            return Err(Error::Unusable("the provider doesn't support the device flow".to_owned()));
        };

        // Keycloak wants PKCE here, too, if the client requires it. Others ignore the fields.
        let challenge = verifier.challenge();
        let fields = [
            ("client_id", client.id.as_str()),
            ("scope", scope),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        // Dex reads the secret only from the form, and refuses a missing one only when the person has signed in.
        let code: DeviceCode = self.post(endpoint, client, &fields, SecretIn::Form, "device code").await?;
        Ok(DeviceCode { device_code: format!("{}.{}", verifier.secret(), code.device_code), ..code })
    }

    /// Asks once whether the person has signed in.
    ///
    /// # Errors
    /// If the person has declined, the code has expired, or the provider does not answer.
    pub async fn poll(&self, client: &Client, device_code: &str) -> Result<Poll, Error> {
        let mut fields = vec![("grant_type", "urn:ietf:params:oauth:grant-type:device_code")];
        match device_code.split_once('.').filter(|(verifier, _)| Verifier::parse(verifier).is_some()) {
            Some((verifier, code)) => fields.extend([("device_code", code), ("code_verifier", verifier)]),
            // No node issued this code, so the provider decides whether it is valid.
            None => fields.push(("device_code", device_code)),
        }

        match self.ask_for_tokens(client, &fields).await {
            Ok(tokens) => Ok(Poll::Done(tokens)),
            Err(Error::Refused { code, .. }) if code == "authorization_pending" => Ok(Poll::Pending),
            Err(Error::Refused { code, .. }) if code == "slow_down" => Ok(Poll::SlowDown),
            Err(error) => Err(error),
        }
    }
}
