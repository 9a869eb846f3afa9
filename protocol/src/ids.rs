//! Ids, each a newtype, so that they can't be mixed up.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// A cluster id: 128 random bits, chosen by the first node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u128);

/// A node id: a small number, assigned by the journal when the node joins, and never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct NodeId(pub u32);

impl NodeId {
    /// The node id of attempts that run outside all nodes, on external workers. No node has it.
    pub const EXTERNAL_WORKER: Self = Self(0);
}

/// Identifies one run of a node's process: a counter in the data directory, incremented at each start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

/// The id of a node's journal in the replicated log: node id and journal number.
///
/// A journal that was set aside is never continued. The node comes back with the next journal number, and so with a new
/// raft id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct RaftId(pub u64);

/// A job id: a UUID, version 7 if the server made it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(pub u128);

/// The number of a cluster's history. A takeover or a recovery increases it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Generation(pub u64);

/// A number that grows with each new dispatcher. Each `Promote` record increases it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Epoch(pub u64);

/// An index in the journal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Index(pub u64);

/// A dispatcher term: generation and epoch, ordered as a pair. Nodes obey only the highest term that they know.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct DispatcherTerm {
    /// The history that the term belongs to.
    pub generation: Generation,
    /// The number of the dispatcher.
    pub epoch: Epoch,
}

/// The fencing token of an attempt: `epoch × 65,536 + attempt number`. It strictly increases for each job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Fence(pub u64);

/// The id of a lease request, chosen by the node that received it. It identifies repeated requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseRequestId(#[serde(with = "u128_as_text")] pub u128);

/// The id of an entry of the audit trail, chosen by the node that received the request. It begins with the time of the
/// request, like the id of a job. So entries are in the order of their ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct AuditId(#[serde(with = "u128_as_text")] pub u128);

impl AuditId {
    /// Returns the time of the request by the clock of its node, in milliseconds since 1970.
    #[must_use]
    pub fn unix_ms(self) -> u64 {
        JobId(self.0).unix_ms()
    }
}

impl Fence {
    /// Returns the token of attempt `number` that starts in `epoch`. `number` counts all attempts of the job, from 1.
    #[must_use]
    pub const fn new(epoch: Epoch, number: u16) -> Self {
        Self(epoch.0 * 65_536 + number as u64)
    }

    /// Returns the attempt number.
    #[must_use]
    pub fn number(self) -> u16 {
        (self.0 % 65_536) as u16
    }

    /// Returns the epoch.
    #[must_use]
    pub fn epoch(self) -> Epoch {
        Epoch(self.0 / 65_536)
    }
}

impl RaftId {
    /// Returns the id of journal number `journal` (from 1) of `node`.
    #[must_use]
    pub fn new(node: NodeId, journal: u32) -> Self {
        Self(u64::from(node.0) << 32 | u64::from(journal))
    }

    /// Returns the node.
    #[must_use]
    pub fn node(self) -> NodeId {
        NodeId((self.0 >> 32) as u32)
    }

    /// Returns the journal number.
    #[must_use]
    pub fn journal(self) -> u32 {
        self.0 as u32
    }
}

impl JobId {
    /// Returns a UUID v7 made of a wall-clock time (48 bits of milliseconds) and random bits (74 are used).
    #[must_use]
    pub fn v7(unix_ms: u64, random: u128) -> Self {
        let time = u128::from(unix_ms & 0xffff_ffff_ffff) << 80;
        let rand_a = (random >> 64 & 0xfff) << 64;
        let rand_b = random & 0x3fff_ffff_ffff_ffff;
        Self(time | 0x7 << 76 | rand_a | 0b10 << 62 | rand_b)
    }

    /// Returns the lowest id with this timestamp, in milliseconds since 1970.
    #[must_use]
    pub fn first_at(unix_ms: u64) -> Self {
        Self(u128::from(unix_ms.min(u64::MAX >> 16)) << 80)
    }

    /// Returns the timestamp in a v7 id, in milliseconds since 1970.
    #[must_use]
    pub fn unix_ms(self) -> u64 {
        (self.0 >> 80) as u64
    }

    /// Returns the lowest and the highest id whose text starts with `prefix` (hex digits, dashes ignored), or `None` if
    /// `prefix` has other characters or is too long.
    #[must_use]
    pub fn prefix_range(prefix: &str) -> Option<(JobId, JobId)> {
        let digits: String = prefix.chars().filter(|c| *c != '-').collect();
        if digits.is_empty() || digits.len() > 32 || !digits.chars().all(|c| c.is_ascii_hexdigit()) {
            return None;
        }
        let value = u128::from_str_radix(&digits, 16).ok()?;
        let shift = (32 - digits.len()) as u32 * 4;
        let low = value << shift;
        let high = low | if shift == 0 { 0 } else { u128::MAX >> (128 - shift) };
        Some((JobId(low), JobId(high)))
    }
}

/// The text is not a UUID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not a job id (36 characters, like 01963a0c-7f1e-7abc-8def-0123456789ab)")]
pub struct ParseIdError;

/// Where the text of a UUID has its dashes.
const UUID_DASHES: [usize; 4] = [8, 13, 18, 23];

impl FromStr for JobId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let dashes_right = text.len() == 36 && UUID_DASHES.iter().all(|i| text.as_bytes()[*i] == b'-');
        if !dashes_right {
            return Err(ParseIdError);
        }

        let mut value = 0;
        for (_, byte) in text.bytes().enumerate().filter(|(at, _)| !UUID_DASHES.contains(at)) {
            let digit = char::from(byte).to_digit(16).ok_or(ParseIdError)?;
            value = value << 4 | u128::from(digit);
        }
        Ok(Self(value))
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // An answer can have thousands of ids, and `write!` takes several times as long.
        let mut text = [b'-'; 36];
        let mut rest = self.0;
        for at in (0..text.len()).rev().filter(|at| !UUID_DASHES.contains(at)) {
            text[at] = b"0123456789abcdef"[(rest & 0xf) as usize];
            rest >>= 4;
        }
        f.write_str(std::str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node(), self.journal())
    }
}

impl fmt::Display for DispatcherTerm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.generation, self.epoch)
    }
}

/// For fields of 128 bits. JSON has no such numbers, so it gets the hex digits.
pub(crate) mod u128_as_text {
    use super::{Deserialize, Deserializer, Serialize, Serializer};
    use serde::de::Error as _;

    pub(crate) fn serialize<S: Serializer>(number: &u128, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { to.collect_str(&format_args!("{number:032x}")) } else { number.serialize(to) }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u128, D::Error> {
        if !from.is_human_readable() {
            return u128::deserialize(from);
        }
        u128::from_str_radix(&String::deserialize(from)?, 16).map_err(D::Error::custom)
    }
}

macro_rules! human_readable_as_text {
    ($($name:ident: $read:expr),*) => {$(
        /// Binary formats store a number, human-readable ones a text.
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                if to.is_human_readable() { to.collect_str(self) } else { self.0.serialize(to) }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                if !from.is_human_readable() {
                    return u128::deserialize(from).map(Self);
                }
                let text = String::deserialize(from)?;
                $read(&text).ok_or_else(|| D::Error::custom(concat!("invalid ", stringify!($name))))
            }
        }
    )*};
}

human_readable_as_text!(
    ClusterId: |text: &str| u128::from_str_radix(text, 16).ok().map(ClusterId),
    JobId: |text: &str| text.parse::<JobId>().ok()
);

macro_rules! display_as_number {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    )*};
}

macro_rules! debug_as_display {
    ($($name:ident),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }
    )*};
}

display_as_number!(NodeId, Incarnation, Generation, Epoch, Index, Fence);
debug_as_display!(ClusterId, NodeId, Incarnation, RaftId, JobId, Generation, Epoch, Index, DispatcherTerm, Fence);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_128_bits_are_json_text_and_stay_numbers_in_binary() {
        let id = LeaseRequestId(u128::MAX / 3);
        let json = serde_json::to_value(id).unwrap();
        assert_eq!(json, "55555555555555555555555555555555");
        assert_eq!(serde_json::from_value::<LeaseRequestId>(json).unwrap(), id);
        let bytes = crate::codec::encode(crate::codec::FORMAT, &id);
        assert_eq!(bytes[bytes.len() - 16..], id.0.to_le_bytes());
    }

    #[test]
    fn job_ids_round_trip_through_text() {
        let id = JobId::v7(1_700_000_000_123, u128::MAX / 3);
        assert_eq!(id.to_string().parse::<JobId>().unwrap(), id);
        assert_eq!(id.unix_ms(), 1_700_000_000_123);
        assert_eq!(id.to_string().as_bytes()[14], b'7');
        assert!("x".parse::<JobId>().is_err());
        assert!("0196".parse::<JobId>().is_err());
    }

    #[test]
    fn prefix_range_contains_the_ids_with_that_prefix() {
        let id = JobId::v7(1_700_000_000_123, 42);
        let text = id.to_string();
        for n in 1..=36 {
            let (low, high) = JobId::prefix_range(&text[..n]).unwrap();
            assert!(low <= id && id <= high, "prefix of {n}");
        }
        assert_eq!(JobId::prefix_range("zz"), None);
        assert_eq!(JobId::prefix_range(""), None);
    }

    #[test]
    fn fencing_tokens_grow_with_epoch_and_attempt() {
        assert!(Fence::new(Epoch(2), 1) > Fence::new(Epoch(1), 65_535));
        assert_eq!(Fence::new(Epoch(3), 9).number(), 9);
        assert_eq!(Fence::new(Epoch(3), 9).epoch(), Epoch(3));
    }
}
