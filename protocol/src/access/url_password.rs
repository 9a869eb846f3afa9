//! Finds and hides the passwords of URLs in any text.

use std::borrow::Cow;

/// Replaces a redacted value.
pub const HIDDEN: &str = "(left out)";

/// Returns `text` with some parts replaced. The parts must be slices of `text`, in order.
pub fn replaced<'a>(text: &'a str, parts: impl IntoIterator<Item = (&'a str, impl AsRef<str>)>) -> String {
    let (mut result, mut from) = (String::new(), 0);
    for (old, new) in parts {
        let start = old.as_ptr() as usize - text.as_ptr() as usize;
        result.push_str(&text[from..start]);
        result.push_str(new.as_ref());
        from = start + old.len();
    }
    result + &text[from..]
}

/// Returns the passwords of the URLs in a text, as slices of it. `$NAME` and `{name}` only stand for a password.
pub fn url_passwords(text: &str) -> impl Iterator<Item = &str> {
    text.split("://").skip(1).filter_map(|rest| {
        let authority = rest.split(|c: char| "/?#\"".contains(c) || c.is_whitespace()).next()?;
        let (_, password) = authority.rsplit_once('@')?.0.split_once(':')?;
        (!password.is_empty() && !password.starts_with(['$', '{'])).then_some(password)
    })
}

/// Returns a text with [`HIDDEN`] in place of the passwords of its URLs.
#[must_use]
pub fn without_passwords(text: &str) -> Cow<'_, str> {
    let mut passwords = url_passwords(text).map(|password| (password, HIDDEN)).peekable();
    if passwords.peek().is_none() { Cow::Borrowed(text) } else { Cow::Owned(replaced(text, passwords)) }
}

/// Returns whether a text has a URL whose password was replaced by [`without_passwords`].
#[must_use]
pub fn has_hidden_password(text: &str) -> bool {
    text.contains(":(left out)@")
}
