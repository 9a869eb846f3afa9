//! The form of a reason in rows and records.
//!
//! Text is encoded like the `String` that earlier releases stored, so their data needs no migration. A code takes the same place:
//! it is JSON after a byte that never occurs in UTF-8, so no text can be mistaken for it.

use super::{Reason, released};
use crate::codec;
use crate::feature::Feature;
use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;

const CODE_MARKER: u8 = 0xff;

/// A reason in a form that the cluster's rules allow. Text converts to it directly, but a code needs [`Reason::stored`].
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoredReason(Reason);

impl Reason {
    /// Returns the reason as these rules store it. Rules without codes store the sentence of their release, because all replicas
    /// must end up with identical rows.
    #[must_use]
    pub fn stored(self, rules: u16) -> StoredReason {
        if Feature::ReasonCodes.is_in(rules) {
            return StoredReason(self);
        }
        self.worded(&|code| released::sentence(code, rules)).into()
    }
}

impl StoredReason {
    /// Like [`Reason::shortened`].
    #[must_use]
    pub fn shortened(&self, shorten: &impl Fn(&str) -> String) -> Self {
        Self(self.0.shortened(shorten))
    }

    fn to_bytes(&self) -> Cow<'_, [u8]> {
        match &self.0 {
            Reason::Text(text) => text.as_bytes().into(),
            Reason::Coded(coded) => {
                let mut bytes = vec![CODE_MARKER];
                serde_json::to_writer(&mut bytes, coded).expect("a reason consists of strings");
                bytes.into()
            }
        }
    }
}

impl Serialize for StoredReason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return self.0.serialize(serializer);
        }
        match &self.0 {
            Reason::Text(text) => serializer.serialize_str(text),
            Reason::Coded(_) => {
                codec::note_field(Some(Feature::ReasonCodes), 0);
                serializer.serialize_bytes(&self.to_bytes())
            }
        }
    }
}

impl<'de> Deserialize<'de> for StoredReason {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return Reason::deserialize(deserializer).map(Self);
        }
        let bytes = Bytes::deserialize(deserializer)?;
        match bytes.strip_prefix(&[CODE_MARKER]) {
            Some(json) => serde_json::from_slice(json).map(Reason::Coded).map(Self).map_err(D::Error::custom),
            None => String::from_utf8(bytes.into()).map(Self::from).map_err(D::Error::custom),
        }
    }
}

/// Merges break ties by this order, so it must not depend on the wording or on the order of the codes.
impl Ord for StoredReason {
    fn cmp(&self, other: &Self) -> Ordering {
        self.to_bytes().cmp(&other.to_bytes())
    }
}

impl PartialOrd for StoredReason {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq<&str> for StoredReason {
    fn eq(&self, text: &&str) -> bool {
        self.text() == *text
    }
}

impl Deref for StoredReason {
    type Target = Reason;

    fn deref(&self) -> &Reason {
        &self.0
    }
}

impl From<StoredReason> for Reason {
    fn from(stored: StoredReason) -> Self {
        stored.0
    }
}

impl From<String> for StoredReason {
    fn from(text: String) -> Self {
        Self(Reason::Text(text))
    }
}

impl From<&str> for StoredReason {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl fmt::Display for StoredReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for StoredReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}
