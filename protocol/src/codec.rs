//! Encodes values to bytes and back. Only this module uses bincode.
//!
//! Each value is preceded by a version byte, which is not part of the bincode data. Integers have a fixed width,
//! trailing bytes are an error, and lengths are checked against the caller's limit before memory is allocated. All
//! input comes from authenticated peers: mutual TLS comes first.
//!
//! Values with much repetition (a batch of records, a large report) can be compressed. Then a bit of the version byte
//! is set, and the uncompressed length and one LZ4 block follow. This pays off because most bytes of fixed-width
//! numbers are zero.
//!
//! Three more bits have the value's *layout*: it says which structs in it have their [added fields](crate::fields). In
//! layout 0, those take no bytes at all.

use crate::feature::Feature;
use bincode::Options;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;

/// The format of messages between nodes, and of records and rows on disk.
pub const FORMAT: u8 = 1;

/// The bit of the version byte that marks compressed values.
const PACKED: u8 = 0x80;
/// The bits of the version byte that have the layout, with its lowest bit first.
const LAYOUT_BITS: u8 = 0x70;
/// The newest layout that this version reads.
const LAYOUT_MAX: u8 = 6;
/// The number of bytes after the version byte that hold the uncompressed length.
const PACKED_LENGTH: usize = 4;
/// Shorter values are not compressed.
const PACK_FROM: usize = 1_024;

/// Why a value could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// There are no bytes, not even a version byte.
    #[error("the value is empty")]
    Empty,
    /// The version byte is not the expected one.
    #[error("the value uses format {found}, but this version of relais reads format {known}")]
    Version {
        /// The version byte found.
        found: u8,
        /// The version byte expected.
        known: u8,
    },
    /// The value is longer than the limit.
    #[error("the value is {bytes} bytes, which exceeds the limit of {cap}")]
    TooLong {
        /// Its length.
        bytes: usize,
        /// The limit.
        cap: usize,
    },
    /// The bytes are not a valid encoding of the type.
    #[error("the value is malformed: {0}")]
    Malformed(String),
}

fn options(cap: usize) -> impl Options {
    bincode::DefaultOptions::new().with_fixint_encoding().reject_trailing_bytes().with_limit(cap as u64)
}

thread_local! {
    // serde passes no context to the members of a struct, so the thread keeps it during one call of this module.
    static LAYOUT: Cell<u8> = const { Cell::new(0) };
    static NEEDED: Cell<Needs> = const { Cell::new(Needs::NOTHING) };
}

/// The newest feature and the newest layout of the added fields in a value.
#[derive(Clone, Copy)]
struct Needs {
    feature: Option<Feature>,
    layout: u8,
}

impl Needs {
    const NOTHING: Self = Self { feature: None, layout: 0 };
}

/// Returns the layout of the value that this thread encodes or decodes.
pub(crate) fn layout() -> u8 {
    LAYOUT.get()
}

/// Notes that the value that this thread encodes has an added field, with the feature and the layout that the field needs.
pub(crate) fn note_field(feature: Option<Feature>, layout: u8) {
    let known = NEEDED.get();
    NEEDED.set(Needs { feature: Feature::newer(known.feature, feature), layout: known.layout.max(layout) });
}

/// Runs one pass of serde in a layout. Also returns the needs of the fields that it has met.
fn pass<R>(layout: u8, run: impl FnOnce() -> R) -> (R, Needs) {
    /// Ends the pass, also after a panic.
    struct End;
    impl Drop for End {
        fn drop(&mut self) {
            LAYOUT.set(0);
        }
    }
    let _end = End;
    LAYOUT.set(layout);
    NEEDED.set(Needs::NOTHING);
    (run(), NEEDED.get())
}

fn layout_in(version_byte: u8) -> u8 {
    ((version_byte & LAYOUT_BITS) << 1).reverse_bits()
}

/// Returns whether the byte of a value that is not compressed has this version, and a known layout.
fn is_readable(version_byte: u8, version: u8) -> bool {
    version_byte & !LAYOUT_BITS == version && layout_in(version_byte) <= LAYOUT_MAX
}

fn write<T: Serialize + ?Sized>(version: u8, value: &T, bytes: &mut Vec<u8>) {
    bytes.push(version);
    // In memory, bincode fails only for a sequence of unknown length, and the types of this crate have none.
    bincode::DefaultOptions::new()
        .with_fixint_encoding()
        .serialize_into(bytes, value)
        .expect("a value of fixed shape is written to memory");
}

fn size<T: Serialize + ?Sized>(value: &T) -> usize {
    let options = bincode::DefaultOptions::new().with_fixint_encoding();
    1 + options.serialized_size(value).expect("a value of fixed shape has a size") as usize
}

/// Encodes `value`, preceded by `version`.
#[must_use]
pub fn encode<T: Serialize + ?Sized>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    append(version, value, &mut bytes);
    bytes
}

/// Like [`encode`], but appends the result to `bytes`.
pub fn append<T: Serialize + ?Sized>(version: u8, value: &T, bytes: &mut Vec<u8>) {
    let start = bytes.len();
    let layout = pass(0, || write(version, value, bytes)).1.layout;
    if layout > 0 {
        bytes.truncate(start);
        pass(layout, || write(version | layout.reverse_bits() >> 1, value, bytes));
    }
}

/// Returns the length of the result of [`encode`] without encoding the value.
#[must_use]
pub fn encoded_len<T: Serialize + ?Sized>(value: &T) -> usize {
    match pass(0, || size(value)) {
        (bytes, Needs { layout: 0, .. }) => bytes,
        (_, Needs { layout, .. }) => pass(layout, || size(value)).0,
    }
}

/// Returns the newest feature that an added field of the value needs, however deep in it the field is.
#[must_use]
pub fn feature_of<T: Serialize + ?Sized>(value: &T) -> Option<Feature> {
    pass(0, || size(value)).1.feature
}

/// Decodes the bytes after the version byte `found`.
fn read<T: DeserializeOwned>(found: u8, bytes: &[u8], cap: usize) -> Result<T, CodecError> {
    let (value, _) = pass(layout_in(found), || options(cap).deserialize(bytes));
    value.map_err(|error| CodecError::Malformed(error.to_string()))
}

/// Splits `items`, in order, into parts of at most `count_max` items and `bytes_max` encoded bytes. An item longer than
/// that gets its own part.
#[must_use]
pub fn split<T: Serialize>(items: Vec<T>, count_max: usize, bytes_max: usize) -> Vec<Vec<T>> {
    let mut parts: Vec<Vec<T>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        let more = encoded_len(&item);
        match parts.last_mut().filter(|part| part.len() < count_max && bytes + more <= bytes_max) {
            Some(part) => {
                part.push(item);
                bytes += more;
            }
            None => {
                parts.push(vec![item]);
                bytes = more;
            }
        }
    }
    parts
}

/// Like [`encode`], but compresses the value if that makes it shorter.
#[must_use]
pub fn encode_packed<T: Serialize + ?Sized>(version: u8, value: &T) -> Vec<u8> {
    let plain = encode(version, value);
    if plain.len() < PACK_FROM {
        return plain;
    }
    let body = &plain[1..];
    let head = 1 + PACKED_LENGTH;
    let mut packed = vec![0; head + lz4_flex::block::get_maximum_output_size(body.len())];
    let Ok(length) = lz4_flex::block::compress_into(body, &mut packed[head..]) else { return plain };
    let Ok(whole) = u32::try_from(body.len()) else { return plain };
    if head + length >= plain.len() {
        return plain;
    }
    packed[0] = plain[0] | PACKED;
    packed[1..head].copy_from_slice(&whole.to_le_bytes());
    packed.truncate(head + length);
    // The buffer has room for the worst case, and entries stay in memory for a while.
    packed.shrink_to_fit();
    packed
}

/// Decodes the result of [`encode_packed`] or [`encode`] with the same version.
///
/// # Errors
/// See [`CodecError`]. At most `cap` bytes are allocated for the uncompressed data, and as many again for the value.
pub fn decode_packed<T: DeserializeOwned>(version: u8, bytes: &[u8], cap: usize) -> Result<T, CodecError> {
    let is_packed = |(head, _): &(&[u8], &[u8])| is_readable(head[0] ^ PACKED, version);
    let Some((head, block)) = bytes.split_at_checked(1 + PACKED_LENGTH).filter(is_packed) else {
        return decode(version, bytes, cap);
    };
    let length = u32::from_le_bytes([head[1], head[2], head[3], head[4]]) as usize;
    if length > cap {
        return Err(CodecError::TooLong { bytes: length, cap });
    }
    let malformed = |why: &dyn std::fmt::Display| CodecError::Malformed(why.to_string());
    let mut plain = vec![0; length];
    let unpacked = lz4_flex::block::decompress_into(block, &mut plain).map_err(|error| malformed(&error))?;
    if unpacked != length {
        return Err(malformed(&"the uncompressed data is shorter than its declared length"));
    }
    read(head[0], &plain, cap)
}

/// Decodes the result of [`encode`] with the same version.
///
/// # Errors
/// See [`CodecError`]. At most `cap` bytes are allocated.
pub fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8], cap: usize) -> Result<T, CodecError> {
    let (found, rest) = bytes.split_first().ok_or(CodecError::Empty)?;
    if !is_readable(*found, version) {
        return Err(CodecError::Version { found: *found, known: version });
    }
    if rest.len() > cap {
        return Err(CodecError::TooLong { bytes: rest.len(), cap });
    }
    read(*found, rest, cap)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn values_round_trip_and_other_input_is_rejected() {
        let value = (7u32, "text".to_owned(), vec![1u8, 2, 3]);
        let bytes = encode(1, &value);
        assert_eq!(decode::<(u32, String, Vec<u8>)>(1, &bytes, 1024), Ok(value));
        assert!(matches!(decode::<u32>(2, &bytes, 1024), Err(CodecError::Version { .. })));
        assert!(matches!(decode::<u32>(1, &bytes, 1024), Err(CodecError::Malformed(_))));
        assert!(matches!(decode::<u32>(1, &bytes, 4), Err(CodecError::TooLong { .. })));
        assert_eq!(decode::<u32>(1, &[], 4), Err(CodecError::Empty));
    }

    #[test]
    fn false_lengths_are_rejected_before_allocation() {
        let mut bytes = vec![1];
        bytes.extend(u64::MAX.to_le_bytes());
        assert!(decode::<Vec<u8>>(1, &bytes, 1 << 20).is_err());
    }

    #[test]
    fn compressed_values_round_trip_and_truncated_ones_are_rejected() {
        let value: Vec<(u64, String)> = (0..500).map(|n| (n, "the same text".to_owned())).collect();
        let (plain, packed) = (encode(1, &value), encode_packed(1, &value));
        assert!(packed.len() * 4 < plain.len(), "{} of {} bytes", packed.len(), plain.len());
        for bytes in [&plain, &packed] {
            assert_eq!(decode_packed::<Vec<(u64, String)>>(1, bytes, 1 << 20).as_ref(), Ok(&value));
        }
        assert!(
            decode::<Vec<(u64, String)>>(1, &packed, 1 << 20).is_err(),
            "`decode` does not accept compressed values"
        );
        assert!(matches!(decode_packed::<Vec<u8>>(1, &packed, 1_000), Err(CodecError::TooLong { .. })));
        assert!(matches!(decode_packed::<Vec<u8>>(2, &packed, 1 << 20), Err(CodecError::Version { .. })));
        for length in 0..packed.len() {
            assert!(decode_packed::<Vec<(u64, String)>>(1, &packed[..length], 1 << 20).is_err(), "cut at {length}");
        }
        assert_eq!(encode_packed(1, &7u32), encode(1, &7u32), "short values are not compressed");
    }

    proptest! {
        #[test]
        fn split_keeps_all_items_in_order_and_respects_the_limits(
            lengths in proptest::collection::vec(0usize..50, 0..60), count_max in 1usize..9, bytes_max in 1usize..200,
        ) {
            let items: Vec<(usize, String)> = lengths.iter().map(|length| "x".repeat(*length)).enumerate().collect();
            items.iter().for_each(|item| assert_eq!(encoded_len(item), encode(1, item).len()));
            let parts = split(items.clone(), count_max, bytes_max);
            for part in &parts {
                let bytes: usize = part.iter().map(encoded_len).sum();
                prop_assert!(part.len() == 1 || part.len() <= count_max && bytes <= bytes_max);
            }
            prop_assert!(parts.windows(2).all(|pair| {
                let with_next: usize = pair[0].iter().chain(&pair[1][..1]).map(encoded_len).sum();
                pair[0].len() == count_max || with_next > bytes_max
            }), "a part was closed before it was full");
            prop_assert_eq!(parts.concat(), items);
        }

        #[test]
        fn random_bytes_never_panic(mut bytes: Vec<u8>, packed: bool) {
            let _ = decode::<Vec<(String, Option<u64>)>>(1, &bytes, 1 << 16);
            if packed && bytes.len() > 4 {
                bytes[0] = 1 | PACKED;
                bytes[3..5].fill(0);
            }
            let _ = decode_packed::<Vec<(String, Option<u64>)>>(1, &bytes, 1 << 16);
        }
    }
}
