//! A JSON value that stays text.
//!
//! A `serde_json::Value` takes up to 130 times the memory of its text, because each small map gets a whole node of a B-tree.
//! A [`Json`] takes the memory of its text, and its parts share that text.

use super::canonical::{Canonical, KeyOrder, push_string};
use super::{Text, string_len};
use serde::de::DeserializeSeed;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Number;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

/// A list or map of at least so many bytes gets an index at its first lookup. A shorter one is scanned each time.
const INDEXED_BYTES_MIN: usize = 2 << 10;

/// A JSON value as [canonical](super::canonical) text. It is cheap to clone.
///
/// Equal values have equal texts, unless they contain a map that was read [in its own order](Json::parse_in_order).
#[derive(Clone)]
pub struct Json {
    shared: Arc<SharedText>,
    range: Range<usize>,
}

struct SharedText {
    text: String,
    /// For long lists and maps, by their start.
    indexes: Mutex<HashMap<usize, Arc<Index>>>,
}

struct Index {
    /// Where each entry begins.
    starts: Vec<u32>,
    /// For a long map, the positions of its members in the order of their names.
    by_name: Vec<u32>,
}

impl Json {
    /// Reads JSON text.
    ///
    /// # Errors
    /// For the same texts as a `serde_json::Value`.
    pub fn parse(text: &str) -> serde_json::Result<Self> {
        serde_json::from_str(text)
    }

    /// Like [`Json::parse`], but keeps the order of each map's members, such as the columns of a row.
    ///
    /// # Errors
    /// See [`Json::parse`].
    pub fn parse_in_order(text: &str) -> serde_json::Result<Self> {
        let mut reader = serde_json::Deserializer::from_str(text);
        let value = Self::read(&mut reader, KeyOrder::AsWritten)?;
        reader.end().map(|()| value)
    }

    fn read<'de, D: Deserializer<'de>>(from: D, order: KeyOrder) -> Result<Self, D::Error> {
        let mut text = String::new();
        Canonical(&mut text, order).deserialize(from)?;
        Ok(Self::from_canonical(text))
    }

    /// Returns it with the members of all maps sorted by name, so that its text can identify it.
    #[must_use]
    pub fn sorted(&self) -> Self {
        if self.is_map() {
            Self::map(self.members().map(|(name, value)| (name, value.sorted())))
        } else if self.is_list() && self.text().contains('{') {
            Self::list(self.items().map(|item| item.sorted()))
        } else {
            self.clone()
        }
    }

    /// Returns a value of the program as JSON; null if it has no such form.
    pub fn of(value: &impl Serialize) -> Self {
        serde_json::to_string(value).and_then(|text| Self::parse(&text)).unwrap_or_default()
    }

    /// Returns a list.
    pub fn list(items: impl IntoIterator<Item = Self>) -> Self {
        let mut text = String::from("[");
        for item in items {
            if text.len() > 1 {
                text.push(',');
            }
            text.push_str(item.text());
        }
        text.push(']');
        Self::from_canonical(text)
    }

    /// Returns a map. Of two members with one name, the later one counts.
    pub fn map<N: AsRef<str> + Ord>(members: impl IntoIterator<Item = (N, Self)>) -> Self {
        let mut sorted = BTreeMap::new();
        sorted.extend(members);

        let mut text = String::from("{");
        for (name, value) in sorted {
            if text.len() > 1 {
                text.push(',');
            }
            push_string(&mut text, name.as_ref());
            text.push(':');
            text.push_str(value.text());
        }
        text.push('}');
        Self::from_canonical(text)
    }

    fn from_canonical(mut text: String) -> Self {
        text.shrink_to_fit();
        let range = 0..text.len();
        Self { shared: Arc::new(SharedText { text, indexes: Mutex::default() }), range }
    }

    /// Returns its JSON text.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.shared.text[self.range.clone()]
    }

    fn first_byte(&self) -> u8 {
        self.shared.text.as_bytes()[self.range.start]
    }

    /// Returns whether it is `null`.
    #[must_use]
    pub fn is_null(&self) -> bool {
        self.first_byte() == b'n'
    }

    /// Returns whether it is a string.
    #[must_use]
    pub fn is_string(&self) -> bool {
        self.first_byte() == b'"'
    }

    /// Returns whether it is a list.
    #[must_use]
    pub fn is_list(&self) -> bool {
        self.first_byte() == b'['
    }

    /// Returns whether it is a map.
    #[must_use]
    pub fn is_map(&self) -> bool {
        self.first_byte() == b'{'
    }

    /// Returns its value, if it is `true` or `false`.
    #[must_use]
    pub fn as_bool(&self) -> Option<bool> {
        self.text().parse().ok()
    }

    /// Returns its value, if it is a whole number that is not negative.
    #[must_use]
    pub fn as_u64(&self) -> Option<u64> {
        self.text().parse().ok()
    }

    /// Returns its value, if it is a number.
    #[must_use]
    pub fn as_number(&self) -> Option<Number> {
        let text = self.text();
        if let Ok(whole) = text.parse::<i64>() {
            return Some(whole.into());
        }
        // Unlike serde_json, the standard library reads each fraction back exactly as it was written.
        self.as_u64().map(Number::from).or_else(|| Number::from_f64(text.parse().ok()?))
    }

    /// Returns its value, if it is a string.
    #[must_use]
    pub fn as_str(&self) -> Option<Cow<'_, str>> {
        self.is_string().then(|| unquoted(self.text()))
    }

    /// Returns the items of a list. Any other value has none.
    pub fn items(&self) -> impl Iterator<Item = Self> {
        self.entry_starts(self.is_list()).map(|start| self.value_at(start))
    }

    /// Like [`Json::items`], but returns their JSON texts.
    pub fn item_texts(&self) -> impl Iterator<Item = &str> {
        self.items().map(|item| &self.shared.text[item.range])
    }

    /// Returns the members of a map, in the order of its text. Any other value has none.
    pub fn members(&self) -> impl Iterator<Item = (Cow<'_, str>, Self)> {
        self.entry_starts(self.is_map()).map(|start| {
            let (name, value_start) = self.name_at(start);
            (name, self.value_at(value_start))
        })
    }

    /// Returns the number of items in a list, or of members in a map.
    #[must_use]
    pub fn count(&self) -> usize {
        self.index().starts.len()
    }

    /// Returns an item of a list.
    #[must_use]
    pub fn item(&self, position: usize) -> Option<Self> {
        if !self.is_list() {
            return None;
        }
        let index = self.index();
        let start = *index.starts.get(position)? as usize;
        Some(self.part(start..self.entry_end(&index.starts, position)))
    }

    /// Returns a member of a map.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<Self> {
        if !self.is_map() {
            return None;
        }
        if self.range.len() < INDEXED_BYTES_MIN {
            let mut members = self.entry_starts(true).map(|start| self.name_at(start));
            return members.find(|(known, _)| known == name).map(|(_, start)| self.value_at(start));
        }

        let index = self.index();
        let member_at = |position: u32| self.name_at(index.starts[position as usize] as usize);
        let position = index.by_name[index.by_name.binary_search_by(|at| (*member_at(*at).0).cmp(name)).ok()?];
        Some(self.part(member_at(position).1..self.entry_end(&index.starts, position as usize)))
    }

    /// Returns a member of a map, or else null.
    #[must_use]
    pub fn get(&self, name: &str) -> Self {
        self.member(name).unwrap_or_default()
    }

    /// Returns a member of a map, unless it is null.
    #[must_use]
    pub fn given(&self, name: &str) -> Option<Self> {
        self.member(name).filter(|value| !value.is_null())
    }

    /// Returns this map with a member set. Any other value counts as an empty map.
    #[must_use]
    pub fn with(&self, name: &str, value: Self) -> Self {
        Self::map(self.members().chain([(name.into(), value)]))
    }

    /// Returns the text before, between and after some of its parts.
    ///
    /// # Panics
    /// Unless the parts were taken from this value, and are in the order of its text.
    pub fn text_around<'a>(&self, parts: impl IntoIterator<Item = &'a Self>) -> Vec<&str> {
        let mut pieces = Vec::new();
        let mut start = self.range.start;
        for part in parts {
            assert!(Arc::ptr_eq(&self.shared, &part.shared), "a part belongs to another value");
            pieces.push(&self.shared.text[start..part.range.start]);
            start = part.range.end;
        }
        pieces.push(&self.shared.text[start..self.range.end]);
        pieces
    }

    /// Returns it with the first value of each pair replaced by the second one.
    ///
    /// # Panics
    /// As [`Json::text_around`].
    #[must_use]
    pub fn replaced(&self, changes: &[(&Self, Self)]) -> Self {
        let pieces = self.text_around(changes.iter().map(|(old, _)| *old));
        let values = changes.iter().map(|(_, new)| new.text()).chain([""]);
        Self::from_canonical(pieces.into_iter().zip(values).flat_map(<[&str; 2]>::from).collect())
    }

    fn part(&self, range: Range<usize>) -> Self {
        Self { shared: self.shared.clone(), range }
    }

    fn value_at(&self, start: usize) -> Self {
        self.part(start..end_of_entry(self.shared.text.as_bytes(), start))
    }

    /// Returns the name of the member that begins at `start`, and where its value begins.
    fn name_at(&self, start: usize) -> (Cow<'_, str>, usize) {
        let end = start + string_len(&self.shared.text.as_bytes()[start..]);
        (unquoted(&self.shared.text[start..end]), end + ":".len())
    }

    /// Returns where its items or members begin.
    fn entry_starts(&self, has_entries: bool) -> impl Iterator<Item = usize> {
        let closing = self.range.end - 1;
        let first = has_entries.then_some(self.range.start + 1).filter(|first| *first < closing);
        std::iter::successors(first, move |start| {
            let end = end_of_entry(self.shared.text.as_bytes(), *start);
            (end < closing).then_some(end + 1)
        })
    }

    fn entry_end(&self, index: &[u32], position: usize) -> usize {
        index.get(position + 1).map_or(self.range.end, |next| *next as usize) - 1
    }

    fn index(&self) -> Arc<Index> {
        let scan = || -> Vec<u32> {
            let starts = self.entry_starts(self.is_list() || self.is_map());
            starts.map(|start| u32::try_from(start).expect("no value has 4 GiB")).collect()
        };
        if self.range.len() < INDEXED_BYTES_MIN {
            return Arc::new(Index { starts: scan(), by_name: Vec::new() });
        }

        let build = || {
            let starts = scan();
            let mut by_name: Vec<u32> = if self.is_map() { (0..starts.len() as u32).collect() } else { Vec::new() };
            by_name.sort_by_key(|position| self.name_at(starts[*position as usize] as usize).0);
            Arc::new(Index { starts, by_name })
        };
        let mut indexes = self.shared.indexes.lock().unwrap_or_else(PoisonError::into_inner);
        indexes.entry(self.range.start).or_insert_with(build).clone()
    }
}

/// Returns the position of the comma or the bracket after an entry of a list or map.
fn end_of_entry(text: &[u8], start: usize) -> usize {
    let mut depth = 0_usize;
    let mut at = start;
    loop {
        match text[at] {
            b'"' => at += string_len(&text[at..]) - 1,
            b',' | b']' | b'}' if depth == 0 => return at,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

fn unquoted(string: &str) -> Cow<'_, str> {
    if !string.contains('\\') {
        return string[1..string.len() - 1].into();
    }
    serde_json::from_str(string).map(|Text(text)| text).unwrap_or_default()
}

impl Default for Json {
    fn default() -> Self {
        Self::from_canonical("null".to_owned())
    }
}

impl From<bool> for Json {
    fn from(value: bool) -> Self {
        Self::from_canonical(value.to_string())
    }
}

impl From<Number> for Json {
    fn from(number: Number) -> Self {
        Self::from_canonical(number.to_string())
    }
}

impl From<i64> for Json {
    fn from(number: i64) -> Self {
        Number::from(number).into()
    }
}

impl From<&str> for Json {
    fn from(string: &str) -> Self {
        let mut text = String::with_capacity(string.len() + 2);
        push_string(&mut text, string);
        Self::from_canonical(text)
    }
}

impl From<String> for Json {
    fn from(string: String) -> Self {
        string.as_str().into()
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        // The order of members doesn't change the length.
        let may_differ_in_order = self.range.len() == other.range.len() && (self.is_map() || self.is_list());
        self.text() == other.text() || may_differ_in_order && self.sorted().text() == other.sorted().text()
    }
}

impl Eq for Json {}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text())
    }
}

impl fmt::Debug for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text())
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(self.text()).map_err(serde::ser::Error::custom)?.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::read(from, KeyOrder::Sorted)
    }
}

#[cfg(test)]
mod tests;
