//! A folder or file of a node that a container sees, written as for podman and docker: `/srv/models:/models:ro`.

use std::fmt;
use std::path::PathBuf;

/// The most mounts of a job.
pub const MOUNTS_MAX: usize = 64;
/// The longest path that Linux takes, in bytes.
const PATH_BYTES_MAX: usize = 4_095;

/// A mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The path on the node.
    pub source: PathBuf,
    /// The path in the container.
    pub target: PathBuf,
    /// Whether the container may only read it.
    pub is_read_only: bool,
}

impl Mount {
    /// Parses `SOURCE[:TARGET][:ro]`.
    ///
    /// # Errors
    /// Says what is wrong, in words that follow the text.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let paths = text.strip_suffix(":ro").or(text.strip_suffix(":rw")).unwrap_or(text);
        let (source, target) = paths.split_once(':').unwrap_or((paths, paths));

        for path in [source, target] {
            if !path.starts_with('/')
                || path.len() > PATH_BYTES_MAX
                || path.contains(|c: char| c == ':' || c.is_control())
            {
                return Err("is not a valid mount; use absolute paths, such as /srv/data or /srv/models:/models:ro");
            }
            if path.split('/').any(|part| part == "..") {
                return Err("contains `..`, which is not allowed in a mount path");
            }
        }
        Ok(Self { source: source.into(), target: target.into(), is_read_only: text.ends_with(":ro") })
    }
}

impl fmt::Display for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = if self.is_read_only { "ro" } else { "rw" };
        write!(f, "{}:{}:{mode}", self.source.display(), self.target.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_and_mode_are_optional() {
        for (text, whole) in [("/a", "/a:/a:rw"), ("/a:ro", "/a:/a:ro"), ("/a b:/c:rw", "/a b:/c:rw")] {
            assert_eq!(Mount::parse(text).unwrap().to_string(), whole);
        }
        for wrong in ["", "volume:/a", "/a:", "/a:/b:U", "/a:ro:ro", "/a/../b", "/a\n"] {
            assert!(Mount::parse(wrong).is_err(), "{wrong}");
        }
    }
}
