//! The short form of a job's id, for people: `01963a0c..456789ab`.
//!
//! An id begins with a time, so only its end tells neighbours apart. The beginning is still needed: it limits the search
//! to the jobs of one minute.

use crate::ids::JobId;

/// The digits on each side of the short form.
const DIGITS: usize = 8;
/// The fewest digits at the end that are accepted.
const END_DIGITS_MIN: usize = 4;

/// The beginning and the end of a job's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShortId {
    /// The lowest and the highest id with this beginning.
    pub range: (JobId, JobId),
    end: u128,
    end_mask: u128,
}

impl ShortId {
    /// Reads a short id. Returns `None` for any other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (start, end) = text.split_once("..")?;
        let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
        if start.len() != DIGITS || !(END_DIGITS_MIN..=12).contains(&end.len()) || !is_digits(start) || !is_digits(end)
        {
            return None;
        }
        let end_mask = (1 << (4 * end.len())) - 1;
        Some(Self { range: JobId::prefix_range(start)?, end: u128::from_str_radix(end, 16).ok()?, end_mask })
    }

    /// Returns whether it can stand for this id.
    #[must_use]
    pub fn matches(&self, id: JobId) -> bool {
        (self.range.0..=self.range.1).contains(&id) && id.0 & self.end_mask == self.end
    }
}

/// Returns the short form of an id. Any other text stays as it is.
#[must_use]
pub fn shorten(id: &str) -> String {
    match id.parse::<JobId>() {
        Ok(_) => format!("{}..{}", &id[..DIGITS], &id[id.len() - DIGITS..]),
        Err(_) => id.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_form_matches_its_id_and_not_the_neighbours() {
        let text = "01963a0c-7f1e-7abc-8def-0123456789ab";
        assert_eq!(shorten(text), "01963a0c..456789ab");
        let (id, short) = (text.parse::<JobId>().unwrap(), ShortId::parse(&shorten(text)).unwrap());
        assert_eq!([id, JobId(id.0 + 1), JobId(id.0 + (1 << 96))].map(|id| short.matches(id)), [true, false, false]);
        for other in [text, "01963a0c", "0196..456789ab", "01963a0c..", "01963a0c..+123", "../../x", "01963a0c..../x"] {
            assert_eq!(ShortId::parse(other), None, "{other}");
        }
    }
}
