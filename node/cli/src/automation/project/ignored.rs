//! The list `ignore` of a project: the files and folders that have no documents.

use globset::{GlobBuilder, GlobMatcher};
use std::path::Path;

/// Patterns for paths below the folder of a project.
#[derive(Default)]
pub(super) struct Ignored(Vec<GlobMatcher>);

impl Ignored {
    /// Adds a pattern. As in git, a plain name counts in every folder.
    pub(super) fn add(&mut self, written: &str) -> Result<(), String> {
        let pattern = written.trim_end_matches('/');
        if pattern.is_empty() || pattern.starts_with('!') || pattern.split('/').any(|part| part == "..") {
            return Err("must be a path in the project, or a pattern like \"*.draft.yaml\"".to_owned());
        }

        let whole = if pattern.contains('/') {
            pattern.trim_start_matches("./").trim_start_matches('/').to_owned()
        } else {
            format!("**/{pattern}")
        };
        let glob = GlobBuilder::new(&whole).literal_separator(true).build();
        self.0.push(glob.map_err(|error| format!("is not a valid pattern: {}", error.kind()))?.compile_matcher());
        Ok(())
    }

    /// Returns whether a pattern matches a path, or a folder around it.
    pub(super) fn has(&self, path: &Path) -> bool {
        path.ancestors().any(|part| self.0.iter().any(|pattern| pattern.is_match(part)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_counts_everywhere_and_a_path_only_from_the_top() {
        for (pattern, path, expected) in [
            ("compose.yaml", "web/compose.yaml", true),
            ("./compose.yaml", "web/compose.yaml", false),
            ("dbt/", "dbt/models/a.yml", true),
            ("dbt/*.yml", "dbt/models/a.yml", false),
            ("dbt/**/*.yml", "dbt/models/a.yml", true),
        ] {
            let mut ignored = Ignored::default();
            ignored.add(pattern).unwrap();
            assert_eq!(ignored.has(Path::new(path)), expected, "{pattern} {path}");
        }
    }
}
