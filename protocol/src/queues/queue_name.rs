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
            Err("a queue name must be 1 to 64 characters from a-z 0-9 . _ - and start with a letter or digit"
                .to_owned())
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
        Err("must be a queue name such as `etl`, or a prefix followed by a star, such as `etl-*`".to_owned())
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

    /// Returns whether it matches each queue that the other pattern matches.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        // No name has a star, so a name never matches the text of a pattern with one.
        self.matches(other.as_str())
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

/// Returns whether `outer` selects each queue that `inner` selects. No patterns select all queues.
#[must_use]
pub fn covers(outer: &[QueuePattern], inner: &[QueuePattern]) -> bool {
    let is_covered = |one: &QueuePattern| outer.iter().any(|pattern| pattern.includes(one));
    outer.is_empty() || !inner.is_empty() && inner.iter().all(is_covered)
}

/// Returns whether both lists select a common queue. No patterns select all queues.
#[must_use]
pub fn overlaps(one: &[QueuePattern], other: &[QueuePattern]) -> bool {
    let meets = |own: &QueuePattern| other.iter().any(|pattern| pattern.includes(own) || own.includes(pattern));
    one.is_empty() || other.is_empty() || one.iter().any(meets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_cover_and_overlap_each_other() {
        let list = |text: &str| Vec::from_iter(text.split_whitespace().map(|one| QueuePattern::parse(one).unwrap()));
        for (outer, inner, is_covered, has_overlap) in [
            ("etl", "etl", true, true),
            ("etl", "etl*", false, true),
            ("etl-*", "etl-a* etl-b", true, true),
            ("etl-*", "etl*", false, true),
            ("etl-*", "etl", false, false),
            ("etl", "etl shop", false, true),
            ("*", "", false, true),
            ("", "shop", true, true),
        ] {
            let found = (covers(&list(outer), &list(inner)), overlaps(&list(outer), &list(inner)));
            assert_eq!(found, (is_covered, has_overlap), "{outer} and {inner}");
        }
    }

    proptest::proptest! {
        #[test]
        fn names_have_the_order_of_their_texts(start in "a[a-z.]{0,20}", one in "[ab-]{0,18}", other in "[ab-]{0,18}") {
            let texts = [one, other].map(|end| format!("{start}{end}"));
            let names = texts.each_ref().map(|text| QueueName::parse(text).unwrap());
            assert_eq!(names[0].cmp(&names[1]), texts[0].cmp(&texts[1]));
        }
    }
}
