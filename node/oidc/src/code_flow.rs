//! The authorization code flow with PKCE, for browsers.

use crate::Error;
use crate::provider::{Client, Provider, Tokens};
use openidconnect::{PkceCodeChallenge, PkceCodeVerifier};

const VERIFIER_DIGITS: usize = 64;

/// The secret of one login, which only the browser or the command keeps. The challenge, the state and the nonce are hashes of it. So any node
/// can check them, and a code is useless in another browser.
pub struct Verifier(String);

impl Verifier {
    /// Makes a verifier of 256 random bits.
    #[must_use]
    pub fn new([high, low]: [u128; 2]) -> Self {
        Self(format!("{high:032x}{low:032x}"))
    }

    /// Reads a verifier that a browser has sent back.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_valid = text.len() == VERIFIER_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| Self(text.to_owned()))
    }

    /// Returns the text that the browser keeps.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.0
    }

    /// Returns the state with which the provider must send the browser back.
    #[must_use]
    pub fn state(&self) -> String {
        self.hash("state.")
    }

    fn nonce(&self) -> String {
        self.hash("nonce.")
    }

    pub(crate) fn challenge(&self) -> String {
        self.hash("")
    }

    fn hash(&self, prefix: &str) -> String {
        let input = PkceCodeVerifier::new(format!("{prefix}{}", self.0));
        PkceCodeChallenge::from_code_verifier_sha256(&input).as_str().to_owned()
    }
}

impl Provider {
    /// Returns the address at which a person signs in.
    #[must_use]
    pub fn authorization_url(
        &self,
        client_id: &str,
        scope: &str,
        redirect_uri: &str,
        verifier: &Verifier,
        state: &str,
    ) -> String {
        let mut url = self.metadata.authorization_endpoint.clone();
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", client_id)
            .append_pair("scope", scope)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("state", state)
            .append_pair("nonce", &verifier.nonce())
            .append_pair("code_challenge", &verifier.challenge())
            .append_pair("code_challenge_method", "S256");
        url.into()
    }

    /// Exchanges the code with which the browser has come back.
    ///
    /// # Errors
    /// If the provider refuses the code, or does not answer.
    pub async fn redeem(
        &self,
        client: &Client,
        code: &str,
        redirect_uri: &str,
        verifier: &Verifier,
    ) -> Result<Tokens, Error> {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier.secret()),
        ];
        let tokens: Tokens = self.ask_for_tokens(client, &fields).await?;
        Ok(Tokens { expected_nonce: Some(verifier.nonce()), ..tokens })
    }
}
