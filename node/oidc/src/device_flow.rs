//! The device flow of RFC 8628, for the command line. The caller repeats [`Provider::poll`], so no node waits for the person.

use crate::Error;
use crate::provider::{Client, Provider, Tokens, read};
use serde::Deserialize;

/// A login that waits for the person.
#[derive(Deserialize)]
pub struct DeviceCode {
    /// The secret with which to poll.
    pub device_code: String,
    /// What the person enters or compares.
    pub user_code: String,
    /// Where the person does that. Google has its own name for this field.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    /// The same address with the user code in it.
    pub verification_uri_complete: Option<String>,
    /// The seconds for which the codes are valid.
    pub expires_in: u32,
    /// The seconds between two polls.
    pub interval: Option<u32>,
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
    pub async fn device_code(&self, client: &Client, scope: &str) -> Result<DeviceCode, Error> {
        let Some(endpoint) = &self.metadata.device_authorization_endpoint else {
            return Err(Error::Unusable("the provider offers no device flow".to_owned()));
        };
        let fields = [("client_id", client.id.as_str()), ("scope", scope)];
        read(self.post(endpoint, client, &fields), "device code").await
    }

    /// Asks once whether the person has signed in.
    ///
    /// # Errors
    /// If the person has declined, the code has expired, or the provider does not answer.
    pub async fn poll(&self, client: &Client, device_code: &str) -> Result<Poll, Error> {
        let fields = [("grant_type", "urn:ietf:params:oauth:grant-type:device_code"), ("device_code", device_code)];
        match read(self.post(&self.metadata.token_endpoint, client, &fields), "token").await {
            Ok(tokens) => Ok(Poll::Done(tokens)),
            Err(Error::Refused { code, .. }) if code == "authorization_pending" => Ok(Poll::Pending),
            Err(Error::Refused { code, .. }) if code == "slow_down" => Ok(Poll::SlowDown),
            Err(error) => Err(error),
        }
    }
}
