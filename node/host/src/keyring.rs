//! The cluster's keys for secrets, which seal and open values with AES-256-GCM.
//!
//! ```text
//! context = cluster, and "job" or the name and version of a secret
//! salt    = the first 16 bytes of HMAC-SHA256(key, 0, context, value)
//! sealed  = "relais-sealed:" base64(id of the key, salt, AES-256-GCM(HMAC-SHA256(key, 1, context, salt), value, context))
//! ```
//!
//! Each value has a derived key of its own, so the nonce can be constant. Equal values in equal contexts give equal
//! texts. That keeps a repeated request equal to the first one.

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use aws_lc_rs::{aead, hmac};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use relais_protocol::access::secret::{Plaintext, SEALED_PREFIX, SealedFor};
use relais_protocol::ids::ClusterId;
use std::collections::BTreeMap;
use std::io;

/// The name of the file with the keys, beside the key of the certificate authority.
pub const KEYS_FILE: &str = "secret-keys";
const SALT_BYTES: usize = 16;

/// Why a text can't be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The keyring lacks its key.
    NoKey,
    /// It was changed, or sealed for another place.
    Damaged,
}

#[derive(Clone)]
struct Key {
    /// The cluster that created it. A restored cluster has another id, and the keys of the old one.
    cluster: u128,
    bytes: [u8; 32],
}

impl Key {
    fn context(&self, place: &SealedFor) -> String {
        match place {
            SealedFor::Job => format!("{:032x} job\n", self.cluster),
            SealedFor::Secret(name, version) => format!("{:032x} secret {name} {version}\n", self.cluster),
        }
    }

    fn derive(&self, step: u8, context: &str, input: &[u8]) -> hmac::Tag {
        let mut tag = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.bytes));
        [&[step], context.as_bytes(), input].into_iter().for_each(|part| tag.update(part));
        tag.sign()
    }

    fn cipher(&self, context: &str, salt: &[u8]) -> (aead::LessSafeKey, aead::Nonce) {
        let key = aead::UnboundKey::new(&aead::AES_256_GCM, self.derive(1, context, salt).as_ref());
        (aead::LessSafeKey::new(key.expect("a hash has 32 bytes")), aead::Nonce::assume_unique_for_key([0; 12]))
    }
}

/// Keys by their ids. An id is a hash of its key, so a damaged key is never taken for the right one.
#[derive(Clone, Default)]
pub struct Keyring(BTreeMap<u64, Key>);

impl Keyring {
    fn insert(&mut self, key: Key) -> u64 {
        let hash = key.derive(2, "", &key.cluster.to_be_bytes());
        let id = u64::from_be_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"));
        self.0.insert(id, key);
        id
    }

    /// Adds a new key, and returns its id.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn generate(&mut self, cluster: ClusterId) -> io::Result<u64> {
        let mut bytes = [0; 32];
        SystemRandom::new()
            .fill(&mut bytes)
            .map_err(|_| io::Error::other("the system's random number generator failed"))?;
        Ok(self.insert(Key { cluster: cluster.0, bytes }))
    }

    /// Adds the keys in a text of [`Keyring::text`], except damaged lines. Returns whether any of them is new.
    pub fn add(&mut self, text: &str) -> bool {
        let parse = |line: &str| {
            let (cluster, bytes) = line.split_once(' ')?;
            Some(Key {
                cluster: u128::from_str_radix(cluster, 16).ok()?,
                bytes: BASE64.decode(bytes).ok()?.try_into().ok()?,
            })
        };
        let before = self.0.len();
        for key in text.lines().filter_map(parse) {
            self.insert(key);
        }
        self.0.len() > before
    }

    /// Returns all keys, one in a line.
    #[must_use]
    pub fn text(&self) -> Plaintext {
        Plaintext(self.0.values().map(|key| format!("{:032x} {}\n", key.cluster, BASE64.encode(key.bytes))).collect())
    }

    /// Returns whether the keyring has this key.
    #[must_use]
    pub fn has(&self, id: u64) -> bool {
        self.0.contains_key(&id)
    }

    /// Seals a value with the key `id`. Returns `None` if the keyring lacks it.
    #[must_use]
    pub fn seal(&self, id: u64, place: &SealedFor, value: &Plaintext) -> Option<String> {
        let key = self.0.get(&id)?;
        let (context, mut bytes) = (key.context(place), value.0.clone().into_bytes());
        let salt = key.derive(0, &context, &bytes);
        let salt = &salt.as_ref()[..SALT_BYTES];
        let (cipher, nonce) = key.cipher(&context, salt);
        cipher.seal_in_place_append_tag(nonce, aead::Aad::from(&context), &mut bytes).ok()?;
        Some(format!("{SEALED_PREFIX}{}", BASE64.encode([&id.to_be_bytes(), salt, &bytes].concat())))
    }

    /// Opens a sealed text.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(&self, place: &SealedFor, sealed: &str) -> Result<Plaintext, OpenError> {
        let bytes = sealed.strip_prefix(SEALED_PREFIX).and_then(|text| BASE64.decode(text).ok());
        let mut bytes = bytes.ok_or(OpenError::Damaged)?;
        let (id, rest) = bytes.split_first_chunk_mut().ok_or(OpenError::Damaged)?;
        let (salt, rest) = rest.split_at_mut_checked(SALT_BYTES).ok_or(OpenError::Damaged)?;
        let key = self.0.get(&u64::from_be_bytes(*id)).ok_or(OpenError::NoKey)?;
        let context = key.context(place);
        let (cipher, nonce) = key.cipher(&context, salt);
        let value = cipher.open_in_place(nonce, aead::Aad::from(&context), rest).map_err(|_| OpenError::Damaged)?;
        String::from_utf8(value.to_vec()).map(Plaintext).map_err(|_| OpenError::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn db(version: u64) -> SealedFor {
        SealedFor::Secret("db".to_owned(), version)
    }

    #[test]
    fn a_value_opens_only_unchanged_in_its_place_with_its_key() {
        let (mut keys, mut other, value) = (Keyring::default(), Keyring::default(), Plaintext("hush".to_owned()));
        let id = keys.generate(ClusterId(1)).unwrap();
        let sealed = keys.seal(id, &db(1), &value).unwrap();
        for place in [db(2), SealedFor::Secret("dc".to_owned(), 1), SealedFor::Job] {
            assert_eq!(keys.open(&place, &sealed), Err(OpenError::Damaged));
        }
        for at in 0..sealed.len() {
            let changed =
                format!("{}{}{}", &sealed[..at], if &sealed[at..=at] == "A" { "B" } else { "A" }, &sealed[at + 1..]);
            assert!(keys.open(&db(1), &changed).is_err() && keys.open(&db(1), &sealed[..at]).is_err(), "{at}");
        }
        other.add(&keys.text().0.replacen('0', "1", 1));
        assert_eq!(other.open(&db(1), &sealed), Err(OpenError::NoKey));
        assert!(other.add(&keys.text().0) && !other.add(&keys.text().0));
        assert_eq!(other.open(&db(1), &sealed), Ok(value));
    }

    #[test]
    fn the_stored_form_does_not_change() {
        let mut keys = Keyring::default();
        keys.add(&format!("{:032x} {}", 1, "A".repeat(43)));
        let sealed = "relais-sealed:RrlriVZYIRiqfzBpfH/9tn39GzbuSm8fcwx57MwLt9jEDL8pDv/NhOHne4g";
        assert_eq!(keys.open(&db(1), sealed).unwrap().0, "hush");
    }
}
