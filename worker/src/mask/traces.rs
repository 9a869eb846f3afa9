//! Finds how much of a secret some files give away. A node that gets the files learns nothing more from these traces, so it
//! can mask them even if it may not have the secret.

use super::{HEAD_BYTES, Mask, spellings};
use relais_protocol::access::secret::Plaintext;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the secret if one of the files has it in any spelling. Otherwise returns the parts of it that they have.
#[must_use]
pub fn of(secret: &Plaintext, files: &[Vec<u8>]) -> Vec<Plaintext> {
    let Some(mask) = Mask::of(std::slice::from_ref(secret)) else { return Vec::new() };
    let mut found = masked_texts(&mask, files);
    if found.is_empty() {
        return Vec::new();
    }

    // A job may decode what it reads, so the mask needs the plain form.
    let value = secret.0.trim();
    for part in spellings::parts(value) {
        if spellings::encodings(&part).iter().any(|spelling| found.contains(spelling)) {
            found.insert(part);
        }
    }

    if found.contains(value) { vec![secret.clone()] } else { found.into_iter().map(Plaintext).collect() }
}

/// Returns the texts that the mask would replace. Of a spelling that breaks off at several places, the longest text is enough.
fn masked_texts(mask: &Mask, files: &[Vec<u8>]) -> BTreeSet<String> {
    let mut by_head: BTreeMap<&[u8], &[u8]> = BTreeMap::new();
    for file in files {
        let mut done = 0;
        while let Some((start, len)) = mask.find(file, done) {
            done = start + len;
            let text = &file[start..done];
            let longest = by_head.entry(&text[..len.min(HEAD_BYTES)]).or_default();
            if longest.len() < len {
                *longest = text;
            }
        }
    }
    by_head.into_values().map(|text| String::from_utf8_lossy(text).into_owned()).collect()
}
