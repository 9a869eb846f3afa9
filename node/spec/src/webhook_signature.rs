//! Webhook signatures according to the Standard Webhooks specification (version 1, symmetric): the header
//! `webhook-signature` has `v1,` and the base64 of an HMAC-SHA256 of `id.timestamp.body`. It may have several of them,
//! separated by spaces.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::alphabet;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use relais_protocol::jobs::file::FileHash;

/// So many signatures of a message are tried.
const TAGS_MAX: usize = 8;
/// The prefix of secrets in base64.
const ENCODED: &str = "whsec_";
/// Reads base64 as the specification's libraries do: with or without padding.
const SECRET_ENCODING: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// A key for webhook signatures. It has two readings if it is unclear whether the secret is base64.
#[derive(Clone)]
pub struct SigningKey(Vec<hmac::Key>);

/// The secret can't be decoded.
#[derive(Debug, thiserror::Error)]
#[error("begins with whsec_, but the rest is not valid base64: {0}")]
pub struct BadSecret(#[from] base64::DecodeError);

impl SigningKey {
    /// Creates the key from a secret. A secret that begins with `whsec_` is decoded from base64. Any other one is used as
    /// plain bytes. But the specification's libraries decode that one, too, so if it is valid base64, messages are
    /// signed with both readings.
    ///
    /// # Errors
    /// If the base64 is invalid.
    pub fn of(secret: &str) -> Result<Self, BadSecret> {
        let readings = match secret.strip_prefix(ENCODED) {
            Some(encoded) => vec![SECRET_ENCODING.decode(encoded)?],
            None => [secret.as_bytes().to_vec()].into_iter().chain(SECRET_ENCODING.decode(secret)).collect(),
        };
        Ok(Self(readings.iter().map(|bytes| hmac::Key::new(hmac::HMAC_SHA256, bytes)).collect()))
    }

    /// Returns the value of the header `webhook-signature`. `timestamp` is in seconds since 1970.
    pub fn sign(&self, id: &str, timestamp: u64, body: &str) -> String {
        let content = format!("{id}.{timestamp}.{body}");
        let tags = self.0.iter().map(|key| hmac::sign(key, content.as_bytes()));
        tags.map(|tag| format!("v1,{}", STANDARD.encode(tag.as_ref()))).collect::<Vec<_>>().join(" ")
    }

    /// Returns whether the value of the header `webhook-signature` has a signature of this message.
    pub fn verifies(&self, id: &str, timestamp: &str, body: &[u8], header: &str) -> bool {
        let content = [format!("{id}.{timestamp}.").as_bytes(), body].concat();
        let mut tags =
            header.split(' ').filter_map(|one| STANDARD.decode(one.strip_prefix("v1,")?).ok()).take(TAGS_MAX);
        tags.any(|tag| self.0.iter().any(|key| hmac::verify(key, &content, &tag).is_ok()))
    }
}

/// Returns whether the value of GitHub's header `X-Hub-Signature-256` is the signature of this body.
pub fn verifies_github(secret: &str, body: &[u8], header: &str) -> bool {
    let tag = header.strip_prefix("sha256=").and_then(|hex| hex.parse::<FileHash>().ok());
    tag.is_some_and(|tag| hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), body, &tag.0).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example from the test suites of the specification's own libraries.
    #[test]
    fn signatures_follow_the_specification() {
        let key = SigningKey::of("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let signed = key.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, "{\"test\": 2432232314}");
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    /// The example of GitHub's documentation.
    #[test]
    fn signatures_of_github_are_checked() {
        let header = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        assert!(verifies_github("It's a Secret to Everybody", b"Hello, World!", header));
        assert!(!verifies_github("It's a Secret to Everybody", b"Hello, World?", header));
    }

    #[test]
    fn a_secret_that_may_be_base64_is_used_in_both_ways() {
        let sign = |secret: &str| SigningKey::of(secret).unwrap().sign("1.0", 5, "{}");
        let key = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw+A==";
        let (decoded, both) = (sign(&format!("whsec_{key}")), sign(key));
        assert_eq!(decoded, sign(&format!("whsec_{}", key.trim_end_matches('='))), "padding does not matter");
        let (plain, second) = both.split_once(' ').expect("two signatures");
        assert_eq!(second, decoded);
        assert!(plain.starts_with("v1,") && plain != decoded);
        assert!(!sign("not base64!").contains(' '));
    }

    #[test]
    fn secrets_with_the_base64_prefix_must_be_valid_base64() {
        assert!(SigningKey::of("whsec_%%%").is_err());
        assert!(SigningKey::of("%%%").is_ok());
    }
}
