//! The formats of node names and labels.

use std::fmt;
use std::str::FromStr;

/// The maximum number of labels of a node or a job.
pub const LABELS_MAX: usize = 16;

const NAME_LENGTH_MAX: usize = 63;
const LABEL_VALUE_LENGTH_MAX: usize = 200;

/// The name of a node: `^[a-z0-9][a-z0-9._-]{0,62}$`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeName(String);

/// The text is not a valid node name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid node name; use 1 to 63 characters (a-z, 0-9, `.`, `_`, `-`), starting with a letter or digit")]
pub struct InvalidNodeName;

/// The reason why a text is not a valid label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLabel {
    /// There is no `=` or `:` in it.
    #[error("is not a valid label; use KEY=VALUE, such as zone=eu")]
    NoEquals,
    /// The key has the wrong format.
    #[error(
        "has an invalid key; use 1 to 63 characters (a-z, 0-9, `.`, `_`, `-`, `/`), starting with a letter or digit"
    )]
    Key,
    /// The value is too long or has control characters.
    #[error("has an invalid value; use up to 200 printable characters")]
    Value,
}

impl NodeName {
    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Derives a valid name from a host name: in lower case, with `-` for invalid characters, and at most 63
    /// characters. If nothing is left, the name is `node`.
    #[must_use]
    pub fn from_host_name(host: &str) -> Self {
        let replace_invalid = |c: char| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '-' };
        let clean: String = host.to_lowercase().chars().map(replace_invalid).collect();
        let start = clean.trim_start_matches(['.', '_', '-']);
        let cut: String = start.chars().take(NAME_LENGTH_MAX).collect();
        let name = cut.trim_end_matches(['.', '_', '-']);
        Self(if name.is_empty() { "node".to_owned() } else { name.to_owned() })
    }
}

impl FromStr for NodeName {
    type Err = InvalidNodeName;

    fn from_str(text: &str) -> Result<Self, InvalidNodeName> {
        if matches_name(text, "._-") { Ok(Self(text.to_owned())) } else { Err(InvalidNodeName) }
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Parses `key=value` or `key:value`. The value may be empty and may contain `=`.
///
/// # Errors
/// If there is no `=`, or the key or the value is invalid.
pub fn parse_label(text: &str) -> Result<(String, String), InvalidLabel> {
    let (key, value) = text.split_once(['=', ':']).ok_or(InvalidLabel::NoEquals)?;
    check_label(key, value)?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Checks the key and the value of a label.
///
/// # Errors
/// If one of them is invalid.
pub fn check_label(key: &str, value: &str) -> Result<(), InvalidLabel> {
    if !matches_name(key, "._-/") {
        return Err(InvalidLabel::Key);
    }
    if value.chars().count() > LABEL_VALUE_LENGTH_MAX || value.chars().any(char::is_control) {
        return Err(InvalidLabel::Value);
    }
    Ok(())
}

fn matches_name(text: &str, punctuation: &str) -> bool {
    let word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    text.len() <= NAME_LENGTH_MAX && text.starts_with(word) && text.chars().all(|c| word(c) || punctuation.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_are_checked() {
        for good in ["n1", "0", "a.b_c-d", &"x".repeat(63)] {
            assert_eq!(good.parse::<NodeName>().unwrap().as_str(), good);
        }
        for bad in ["", "-a", ".a", "N1", "a b", "é", "a/b", &"x".repeat(64)] {
            assert_eq!(bad.parse::<NodeName>(), Err(InvalidNodeName), "{bad}");
        }
    }

    #[test]
    fn names_are_derived_from_host_names() {
        let long = "H".repeat(80);
        let table = [("Db-1.Example.COM", "db-1.example.com"), ("_x y", "x-y"), ("--", "node"), ("", "node")];
        for (host, name) in table {
            assert_eq!(NodeName::from_host_name(host).as_str(), name);
        }
        for host in [long.as_str(), "Zürich", "a.b."] {
            let name = NodeName::from_host_name(host);
            assert_eq!(name.as_str().parse::<NodeName>(), Ok(name.clone()), "{host}");
        }
    }

    #[test]
    fn labels_are_parsed() {
        assert_eq!(parse_label("zone=eu"), Ok(("zone".to_owned(), "eu".to_owned())));
        assert_eq!(parse_label("q=a=b"), Ok(("q".to_owned(), "a=b".to_owned())));
        assert_eq!(parse_label("zone:eu"), Ok(("zone".to_owned(), "eu".to_owned())));
        assert_eq!(parse_label("zone"), Err(InvalidLabel::NoEquals));
        assert_eq!(parse_label("=eu"), Err(InvalidLabel::Key));
        assert_eq!(parse_label("zone=a\nb"), Err(InvalidLabel::Value));
    }
}
