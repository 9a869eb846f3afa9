//! Pins the bytes of every record, row and message, of each variant of the enums in them, and of each added field.
//!
//! Each version has a file here with the samples that it has added. A line has four columns, separated by tabs: the kind of
//! value, the parts that this sample was the first to have, its bytes in hex, and its JSON. The bytes must decode to that
//! JSON, and encode to themselves. So the files name no Rust type that would have to stay, and the file of a released version
//! never changes.
//!
//! `RELAIS_GOLDEN=1` writes the file of this version, with a sample for each part that no earlier file has.

mod kinds;
mod sampler;

use kinds::{Kind, NEVER_WRITTEN, OWNERS, kinds};
use relais_protocol::feature::{RULES, version_of};
use sampler::Sampler;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The rules of the first version that has a file.
const FIRST_RULES: u16 = 6;

/// A line of a file.
struct Pin {
    kind: String,
    parts: Vec<String>,
    hex: String,
    json: String,
}

impl Pin {
    fn parse(line: &str) -> Self {
        let columns: Vec<&str> = line.split('\t').collect();
        let [kind, parts, hex, json] = columns[..] else { panic!("a pin has four columns: {line}") };
        let parts = parts.split(' ').map(str::to_owned).collect();
        Self { kind: kind.to_owned(), parts, hex: hex.to_owned(), json: json.to_owned() }
    }

    fn line(&self) -> String {
        format!("{}\t{}\t{}\t{}\n", self.kind, self.parts.join(" "), self.hex, self.json)
    }

    fn bytes(&self) -> Vec<u8> {
        let byte_at = |at: usize| u8::from_str_radix(&self.hex[at..at + 2], 16).expect("hex digits");
        (0..self.hex.len()).step_by(2).map(byte_at).collect()
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

fn file_of(rules: u16) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/pins/{}.tsv", version_of(rules)))
}

fn pins_of(rules: impl Iterator<Item = u16>) -> Vec<Pin> {
    let mut pins = Vec::new();
    for file in rules.map(file_of) {
        let text = fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        pins.extend(text.lines().map(Pin::parse));
    }
    pins
}

/// Returns samples that together have every part of today's types, and the names of all added fields.
fn samples() -> (Vec<Pin>, BTreeSet<&'static str>) {
    let mut sampler = Sampler::default();
    let mut samples = Vec::new();
    for kind in kinds() {
        sampler.begin_kind(kind.name);
        while sampler.begin_sample() {
            let (bytes, json) = (kind.sample)(&mut sampler);
            samples.push(Pin { kind: kind.name.to_owned(), parts: sampler.end_sample(), hex: hex(&bytes), json });
        }
    }
    (samples, sampler.field_names)
}

fn without_pins(samples: Vec<Pin>, pins: &[Pin]) -> Vec<Pin> {
    let pinned: BTreeSet<&String> = pins.iter().flat_map(|pin| &pin.parts).collect();
    let with_new_parts = |mut sample: Pin| {
        sample.parts.retain(|part| !pinned.contains(part));
        (!sample.parts.is_empty()).then_some(sample)
    };
    samples.into_iter().filter_map(with_new_parts).collect()
}

#[test]
fn pinned_bytes_keep_their_meaning_and_are_written_as_before() {
    let kinds: Vec<Kind> = kinds();
    for pin in pins_of(FIRST_RULES..=RULES) {
        let name = format!("the {} with {}", pin.kind, pin.parts.join(", "));
        let kind = kinds.iter().find(|kind| kind.name == pin.kind).unwrap_or_else(|| panic!("{name} has no type"));

        let (bytes, json) = (kind.read)(&pin.bytes(), &pin.json).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(json, pin.json, "{name} is read as something else");
        assert_eq!(hex(&bytes), pin.hex, "{name} is written differently");
    }
}

#[test]
fn every_variant_and_field_is_pinned() {
    if std::env::var_os("RELAIS_GOLDEN").is_some() {
        let added = without_pins(samples().0, &pins_of(FIRST_RULES..RULES));
        fs::write(file_of(RULES), added.iter().map(Pin::line).collect::<String>()).expect("the file of this version");
    }

    let (samples, field_names) = samples();
    let unpinned = without_pins(samples, &pins_of(FIRST_RULES..=RULES));
    let parts: Vec<&String> = unpinned.iter().flat_map(|sample| &sample.parts).collect();
    assert!(parts.is_empty(), "{parts:?} have no pin; if they are new, run this test with RELAIS_GOLDEN=1");

    let owned = OWNERS.iter().flat_map(|(_, fields)| fields.split_whitespace());
    assert_eq!(field_names, owned.chain([NEVER_WRITTEN]).collect(), "name the owners of each field in kinds.rs");
}
