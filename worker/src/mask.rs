//! Replaces the values of secrets in the texts and the output of an attempt. This guards against accidents: a job that
//! wants to reveal its secret can always encode it in another way.
//!
//! The work is linear in the output, whatever the size of the secrets. A filter finds the places where a spelling may
//! begin, and a binary search checks them. The first [`HEAD_BYTES`] of a spelling are enough: from there the mask covers as
//! many bytes as match, so a long secret is also masked if it breaks off.

pub(crate) mod search;
mod spellings;
mod starts;
pub mod traces;

use parking_lot::Mutex;
use relais_protocol::access::secret::Plaintext;
use relais_protocol::json_text::{self, Replacement, Token};
use serde::de::IgnoredAny;
use starts::Starts;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Stands in the place of a secret.
const MARK: &str = "***";
/// Shorter values are not masked: they are part of too many other texts.
pub const VALUE_BYTES_MIN: usize = 4;
/// So many bytes from the start of a secret count as that secret.
const HEAD_BYTES: usize = 64;
/// The number of masks that a node keeps for the next attempts.
const MASKS_KEPT: usize = 32;

/// Finds the secrets of an attempt. It is cheap to clone.
#[derive(Clone)]
pub struct Mask {
    /// In order, without duplicates.
    spellings: Arc<[String]>,
    starts: Starts,
}

fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

impl Mask {
    /// Returns a mask for these values; `None` if there is nothing to mask.
    fn of(values: &[Plaintext]) -> Option<Self> {
        let spellings: BTreeSet<String> = values.iter().flat_map(|value| spellings::of(&value.0)).collect();
        spellings.first()?;
        let spellings: Arc<[String]> = spellings.into_iter().collect();
        Some(Self { starts: Starts::of(&spellings), spellings })
    }

    /// Returns how many bytes from the start of `text` are the start of a spelling, and whether that is all of `text` and
    /// the spelling goes on.
    fn matching(&self, text: &[u8]) -> (usize, bool) {
        let after = self.spellings.partition_point(|one| one.as_bytes() <= text);
        let neighbours = &self.spellings[after.saturating_sub(1)..(after + 1).min(self.spellings.len())];
        let len = neighbours.iter().map(|one| common_len(one.as_bytes(), text)).max().unwrap_or(0);
        (len, self.spellings.get(after).is_some_and(|next| next.as_bytes().starts_with(text)))
    }

    /// Returns the length of the longest secret with which `text` begins.
    fn secret_len(&self, mut text: &[u8]) -> Option<usize> {
        let len = self.matching(text).0;
        if len >= HEAD_BYTES {
            return Some(len);
        }
        text = &text[..len];
        // A spelling that begins the text also begins every spelling that is sorted between the two.
        while text.len() >= VALUE_BYTES_MIN {
            let before = self.spellings[..self.spellings.partition_point(|one| one.as_bytes() <= text)].last()?;
            text = &text[..common_len(before.as_bytes(), text)];
            if text.len() == before.len() {
                return Some(text.len());
            }
        }
        None
    }

    /// Returns the start and the length of the first secret in `text`, from the byte `at` on.
    fn find(&self, text: &[u8], mut at: usize) -> Option<(usize, usize)> {
        loop {
            at += self.starts.first_in(&text[at..])?;
            if let Some(len) = self.secret_len(&text[at..]) {
                return Some((at, len));
            }
            at += 1;
        }
    }

    /// Masks a whole text.
    #[must_use]
    pub fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.stream(&mut text.as_bytes().to_vec(), true)).into_owned()
    }

    /// Masks a text that may have been cut off in the middle of a secret.
    #[must_use]
    pub fn cut_text(&self, text: &str) -> String {
        let mut rest = text.trim_end_matches(char::REPLACEMENT_CHARACTER).as_bytes().to_vec();
        let mut masked = self.stream(&mut rest, false);
        masked.extend_from_slice(if rest.len() < VALUE_BYTES_MIN { &rest } else { MARK.as_bytes() });
        String::from_utf8_lossy(&masked).into_owned()
    }

    /// Masks JSON text so that it keeps its shape. A number is masked only if it is a secret as a whole: the digits of a
    /// short one occur in too many others. Any other text is masked as text.
    #[must_use]
    pub fn json(&self, json: &str) -> String {
        if !is_json(json) {
            return self.text(json);
        }
        let is_spelling = |text: &str| self.spellings.binary_search_by(|one| one.as_str().cmp(text)).is_ok();
        let masked = json_text::replace(json, |token| match token {
            Token::Text(text) => Some(self.text(text)).filter(|masked| masked != text).map(Replacement::from),
            Token::Number(number) => is_spelling(number).then(|| MARK.to_owned().into()),
            Token::Nested(rest) => {
                let matching = rest.get(..self.matching(rest.as_bytes()).0)?;
                let is_secret = is_spelling(matching) && is_json(matching);
                is_secret.then(|| Replacement { text: MARK.to_owned(), nested_len: matching.len() })
            }
        });
        masked.unwrap_or_else(|| json.to_owned())
    }

    /// Takes bytes from the front of `pending`, and returns them masked. Bytes that may be the beginning of a secret stay
    /// there, unless the stream has ended.
    pub fn stream(&self, pending: &mut Vec<u8>, has_ended: bool) -> Vec<u8> {
        let (mut masked, mut done) = (Vec::with_capacity(pending.len()), 0);
        let may_continue = |at: usize| !has_ended && self.matching(&pending[at..]).1;
        let tail = pending.len().saturating_sub(HEAD_BYTES);
        let undecided = loop {
            let found = self.find(pending, done);
            let next = found.map_or(pending.len(), |(start, _)| start);
            if let Some(at) = (done.max(tail)..next).find(|at| may_continue(*at)) {
                break at;
            }
            let Some((start, len)) = found.filter(|(start, _)| !may_continue(*start)) else { break next };
            masked.extend_from_slice(&pending[done..start]);
            masked.extend_from_slice(MARK.as_bytes());
            done = start + len;
        };
        masked.extend_from_slice(&pending[done..undecided]);
        pending.drain(..undecided);
        masked
    }
}

/// The masks that were used last. It is cheap to clone.
#[derive(Clone, Default)]
pub struct Masks(Arc<Mutex<VecDeque<(Arc<[Plaintext]>, Arc<OnceCell<Option<Mask>>>)>>>);

impl Masks {
    /// Returns the mask for these values; `None` if there is nothing to mask. It is built once, on a thread of its own.
    ///
    /// # Panics
    /// If that thread panics. No text may be stored without its mask.
    pub async fn of(&self, values: &[Plaintext]) -> Option<Mask> {
        values.first()?;
        let (values, cell) = {
            let mut kept = self.0.lock();
            let known = kept.iter().position(|(known, _)| **known == *values).and_then(|at| kept.remove(at));
            let entry = known.unwrap_or_else(|| (values.into(), Arc::default()));
            kept.push_front(entry.clone());
            kept.truncate(MASKS_KEPT);
            entry
        };
        let build = async || tokio::task::spawn_blocking(move || Mask::of(&values)).await.expect("a mask can be built");
        cell.get_or_init(build).await.clone()
    }
}

#[cfg(test)]
mod tests;
