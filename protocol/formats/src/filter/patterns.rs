//! Lists of patterns for the names of files.
//!
//! Compiling them takes from a fraction of a millisecond to seconds. A node reads the payloads of thousands of jobs in
//! one request, so it checks only their syntax. The engine compiles them, in its own process.

use crate::written::{Input, Parsed};
use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use std::str::Chars;
use std::sync::OnceLock;

/// Patterns with a valid syntax.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    globs: Vec<String>,
    compiled: OnceLock<Option<GlobSet>>,
}

impl Patterns {
    pub(super) fn parse(field: &Input) -> Parsed<Self> {
        Ok(Self { globs: field.list(|f| f.parsed(globs))?.into_iter().flatten().collect(), compiled: OnceLock::new() })
    }

    pub(super) fn one(pattern: &str) -> Result<Self, String> {
        Ok(Self { globs: globs(pattern)?, compiled: OnceLock::new() })
    }

    /// Returns `None` if the patterns are too complex.
    pub(super) fn compiled(&self) -> Option<&GlobSet> {
        let compile = || {
            let mut set = GlobSetBuilder::new();
            for glob in &self.globs {
                set.add(GlobBuilder::new(glob).literal_separator(true).build().ok()?);
            }
            set.build().ok()
        };
        self.compiled.get_or_init(compile).as_ref()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.globs.is_empty()
    }

    pub(super) fn is_match(&self, name: &str) -> bool {
        self.compiled().is_some_and(|set| set.is_match(name))
    }
}

/// As in `.gitignore`, a pattern without an inner slash matches at any depth, and a folder stands for its content.
fn globs(text: &str) -> Result<Vec<String>, String> {
    let core = text.trim_matches('/');
    if core.is_empty() || text.len() > 1_000 || text.matches('{').count() > 20 {
        return Err("the pattern is empty or too long; use a pattern like **/*.csv".to_owned());
    }
    let start = if text.trim_end_matches('/').contains('/') { "" } else { "**/" };
    let ends: &[&str] = if text.ends_with('/') { &["/**"] } else { &["", "/**"] };
    let globs: Vec<String> = ends.iter().map(|end| [start, core, end].concat()).collect();
    check_syntax(&globs[0])
        .map_err(|why| format!("{text:?} is not a valid pattern ({why}); use a pattern like **/*.csv"))?;
    Ok(globs)
}

/// Refuses what `globset` refuses. That library can't check a pattern without making a regular expression of it.
fn check_syntax(glob: &str) -> Result<(), &'static str> {
    let (mut chars, mut open_braces) = (glob.chars(), 0_usize);
    while let Some(c) = chars.next() {
        match c {
            '\\' => _ = chars.next().ok_or("it ends with `\\`")?,
            '[' => skip_class(&mut chars)?,
            '{' => open_braces += 1,
            '}' => open_braces = open_braces.checked_sub(1).ok_or("unmatched `}`")?,
            _ => {}
        }
    }
    if open_braces == 0 { Ok(()) } else { Err("unmatched `{`") }
}

/// Reads the rest of a class such as `[!a-z]`. As its first member, `]` and `-` stand for themselves.
fn skip_class(chars: &mut Chars<'_>) -> Result<(), &'static str> {
    *chars = chars.as_str().strip_prefix(['!', '^']).unwrap_or(chars.as_str()).chars();
    let (mut last, mut is_range) = (None, false);
    loop {
        let c = chars.next().ok_or("unmatched `[`")?;
        match c {
            ']' if last.is_some() => return Ok(()),
            _ if is_range && last > Some(c) => return Err("a character range is reversed"),
            _ if is_range => is_range = false,
            '-' if last.is_some() => is_range = true,
            '[' if skip_named_class(chars) => last = Some('\0'),
            _ => last = Some(c),
        }
    }
}

/// Reads the rest of a member such as `[:digit:]`, if that follows.
fn skip_named_class(chars: &mut Chars<'_>) -> bool {
    let named = chars.as_str().strip_prefix(':');
    let rest = named.and_then(|name| name.trim_start_matches(|c: char| c.is_ascii_lowercase()).strip_prefix(":]"));
    rest.map(|rest| *chars = rest.chars()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_syntax_is_that_of_the_library() {
        let mut globs = vec![String::new()];
        for _ in 0..4 {
            globs = globs.iter().flat_map(|glob| "az[]{}-!\\".chars().map(move |c| format!("{glob}{c}"))).collect();
        }
        let classes: Vec<String> = globs.iter().map(|glob| format!("[{glob}]")).collect();
        let others = ["[[:digit:]{]", "[[:digit:]", "[[:x]", "{a,{b,c}}/**", "[a-c-e]"].map(str::to_owned);
        for glob in globs.iter().chain(&classes).chain(&others) {
            assert_eq!(check_syntax(glob).is_ok(), GlobBuilder::new(glob).build().is_ok(), "{glob}");
        }
    }
}
