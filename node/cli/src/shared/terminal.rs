//! Keeps text from controlling the terminal. Everything that commands print passes [`escaped`], apart from the output
//! of jobs, which has a filter of its own.

use crate::shared::failure::is_unsafe;
use std::borrow::Cow;
use std::io::{self, Write};

/// Prints a line to standard error, like `eprintln!`. A lint forbids that one.
macro_rules! tell {
    ($($text:tt)*) => {
        $crate::shared::terminal::write_error(&(format!($($text)*) + "\n"))
    };
}

/// Writes text to standard error.
pub(crate) fn write_error(text: &str) {
    write_error_after("", text);
}

/// Writes text to standard error, after a prefix with colours of this program.
pub(crate) fn write_error_after(prefix: &str, text: &str) {
    // If this fails, there is nobody to tell.
    drop(io::stderr().lock().write_all(format!("{prefix}{}", escaped(text)).as_bytes()));
}

/// Writes control characters other than line breaks and tabs like `\u001b`. JSON text keeps its meaning.
pub(crate) fn escaped(text: &str) -> Cow<'_, str> {
    let is_changed = |c: char| is_unsafe(c) && !matches!(c, '\n' | '\t');
    if !text.contains(is_changed) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            // In JSON, it can only be white space.
            '\r' => shown.push(' '),
            _ if is_changed(c) => shown += &format!("\\u{:04x}", u32::from(c)),
            _ => shown.push(c),
        }
    }
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn control_characters_become_text() {
        assert_eq!(escaped("a\x1b]0;t\x07\u{9b}2J\u{202e}\rb\tc\n世"), "a\\u001b]0;t\\u0007\\u009b2J\\u202e b\tc\n世");
    }

    #[test]
    fn json_keeps_its_meaning() {
        let json = "{\r\n\t\"a\u{7f}\": \"\\\\\u{9b}\u{2066}\\r\"}";
        assert!(!escaped(json).contains(['\r', '\u{7f}', '\u{9b}', '\u{2066}']));
        assert_eq!(
            serde_json::from_str::<Value>(&escaped(json)).unwrap(),
            serde_json::from_str::<Value>(json).unwrap()
        );
    }
}
