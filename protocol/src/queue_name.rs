//! The names of queues, and patterns that select them.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;

/// The name of a queue: `^[a-z0-9][a-z0-9._-]{0,63}$`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QueueName(String);

impl QueueName {
    /// The queue of jobs that name none.
    pub const DEFAULT: &'static str = "default";

    /// Parses a name.
    ///
    /// # Errors
    /// Returns an error message with the allowed characters if the name does not match.
    pub fn parse(text: &str) -> Result<Self, String> {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let first_fits = text.chars().next().is_some_and(plain);
        let rest_fits = text.chars().all(|c| plain(c) || matches!(c, '.' | '_' | '-'));
        if first_fits && rest_fits && text.len() <= 64 {
            Ok(Self(text.to_owned()))
        } else {
            Err("a queue name has 1 to 64 characters of a-z 0-9 . _ - and starts with a letter or digit".to_owned())
        }
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The order of `str`, without a call of `memcmp`. That of glibc can be many times slower for a text at the end of a page of
/// memory, and each job looks up its queue some twenty times.
impl Ord for QueueName {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let (one, other) = (self.0.as_bytes(), other.0.as_bytes());
        let words = one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0);
        let same = 8 * words.take_while(|(one, other)| one == other).count();
        one[same..].iter().cmp(&other[same..])
    }
}

impl PartialOrd for QueueName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Default for QueueName {
    fn default() -> Self {
        Self(Self::DEFAULT.to_owned())
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Selects queues: the name of one, or the beginning of names, followed by `*`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueuePattern(String);

impl QueuePattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// Returns an error message with the allowed forms.
    pub fn parse(text: &str) -> Result<Self, String> {
        let start = text.strip_suffix('*').unwrap_or(text);
        if text == "*" || QueueName::parse(start).is_ok() {
            return Ok(Self(text.to_owned()));
        }
        Err("is not the name of a queue, such as `etl`, or the beginning of names and a star, such as `etl-*`"
            .to_owned())
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the only queue that can match, or `None` if the pattern ends with `*`.
    #[must_use]
    pub fn queue(&self) -> Option<QueueName> {
        QueueName::parse(&self.0).ok()
    }

    /// Returns whether the pattern matches a name.
    #[must_use]
    pub fn matches(&self, queue: &str) -> bool {
        match self.0.strip_suffix('*') {
            Some(start) => queue.starts_with(start),
            None => queue == self.0,
        }
    }
}

impl From<QueueName> for QueuePattern {
    fn from(name: QueueName) -> Self {
        Self(name.as_str().to_owned())
    }
}

/// Returns whether one of the patterns matches a queue. No patterns match all queues.
#[must_use]
pub fn selects(patterns: &[QueuePattern], queue: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|pattern| pattern.matches(queue))
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn names_have_the_order_of_their_texts(start in "a[a-z.]{0,20}", one in "[ab-]{0,18}", other in "[ab-]{0,18}") {
            let texts = [one, other].map(|end| format!("{start}{end}"));
            let names = texts.each_ref().map(|text| QueueName::parse(text).unwrap());
            assert_eq!(names[0].cmp(&names[1]), texts[0].cmp(&texts[1]));
        }
    }
}
