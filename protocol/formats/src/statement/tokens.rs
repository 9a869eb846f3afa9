//! Cuts SQL into tokens, as far as it takes to tell code from strings and comments.

use super::{Dialect, names};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// White space or a comment.
    Space,
    Word,
    /// A string, or a name in quotes.
    Quoted,
    /// A name after a colon.
    Param,
    /// A name that a workflow has [marked](names).
    Name,
    Sign,
}

#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    pub(super) text: &'a str,
    pub(super) line: usize,
}

impl Token<'_> {
    pub(super) fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }
}

pub(super) fn all(sql: &str, dialect: Dialect) -> Result<Vec<Token<'_>>, String> {
    let mut tokens: Vec<Token<'_>> = Vec::new();
    let mut rest = sql;
    let mut line = 1;

    while !rest.is_empty() {
        let (kind, length) = next(rest, tokens.last(), dialect)
            .ok_or_else(|| format!("unterminated quote or comment on line {line}"))?;
        let (text, after) = rest.split_at(length);
        tokens.push(Token { kind, text, line });
        line += text.matches('\n').count();
        rest = after;
    }
    Ok(tokens)
}

fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii()
}

fn length_of(text: &str, takes: impl Fn(char) -> bool) -> usize {
    text.find(|c| !takes(c)).unwrap_or(text.len())
}

/// Returns the kind and the length of the first token.
fn next(text: &str, last: Option<&Token<'_>>, dialect: Dialect) -> Option<(Kind, usize)> {
    let first = text.chars().next()?;
    let rest = &text[first.len_utf8()..];
    let is_mysql = dialect == Dialect::Mysql;
    let is_postgres = dialect == Dialect::Postgres;
    let is_mssql = dialect == Dialect::Mssql;
    let line_comment = || (Kind::Space, length_of(text, |c| c != '\n' && !(is_postgres && c == '\r')));
    // The slice `list[1:n]` and the label `again:loop` have no parameter.
    let follows_value = last.is_some_and(|last| last.kind == Kind::Word || last.is(")") || last.is("]"));

    Some(match first {
        _ if first.is_ascii_whitespace() => (Kind::Space, length_of(text, |c| c.is_ascii_whitespace())),
        '{' if text.starts_with(names::OPEN) => (Kind::Name, names::length_of_first(text)?),
        '@' | '#' if is_mssql => (Kind::Word, length_of(text, |c| is_of_name(c) || "@#$".contains(c))),
        '[' if is_mssql => (Kind::Quoted, closed_by(b']', text, false)?),
        // Servers and tools differ on whether a carriage return alone ends a comment.
        '-' if is_mssql && rest.starts_with('-') && text[..line_comment().1].trim_end().contains('\r') => return None,
        '#' if is_mysql => line_comment(),
        '-' if rest.starts_with('-') && (!is_mysql || rest[1..].chars().next().is_none_or(char::is_whitespace)) => {
            line_comment()
        }
        // MySQL runs what such a comment has.
        '/' if is_mysql && (rest.starts_with("*!") || rest.starts_with("*M!")) => (Kind::Quoted, comment(text, false)?),
        '/' if rest.starts_with('*') => (Kind::Space, comment(text, is_postgres || is_mssql)?),
        '\'' => (Kind::Quoted, quoted(text, is_mysql || is_postgres && last.is_some_and(|last| last.is("e")))?),
        '"' => (Kind::Quoted, quoted(text, is_mysql)?),
        '`' if !is_postgres && !is_mssql => (Kind::Quoted, quoted(text, false)?),
        '[' if dialect == Dialect::Sqlite => (Kind::Quoted, text.find(']')? + 1),
        '$' if is_postgres && rest[length_of(rest, is_of_name)..].starts_with('$') => {
            let (tag, body) = text.split_at(length_of(rest, is_of_name) + 2);
            (Kind::Quoted, body.find(tag)? + 2 * tag.len())
        }
        ':' if rest.starts_with(':') => (Kind::Sign, 2),
        ':' if !follows_value && rest.starts_with(|c: char| c.is_alphabetic() || c == '_') => {
            (Kind::Param, 1 + length_of(rest, is_of_name))
        }
        _ if is_of_name(first) => (Kind::Word, length_of(text, |c| is_of_name(c) || c == '$')),
        _ => (Kind::Sign, 1),
    })
}

fn quoted(text: &str, has_escapes: bool) -> Option<usize> {
    closed_by(text.as_bytes()[0], text, has_escapes)
}

fn closed_by(quote: u8, text: &str, has_escapes: bool) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut at = 1;
    loop {
        match *bytes.get(at)? {
            b'\\' if has_escapes => at += 2,
            byte if byte != quote => at += 1,
            _ if bytes.get(at + 1) == Some(&quote) => at += 2,
            _ => return Some(at + 1),
        }
    }
}

fn comment(text: &str, can_nest: bool) -> Option<usize> {
    let mut depth = 1;
    let mut at = 2;
    while depth > 0 {
        let change = match text.as_bytes().get(at..at + 2)? {
            b"*/" => -1,
            b"/*" if can_nest => 1,
            _ => 0,
        };
        depth += change;
        at += if change == 0 { 1 } else { 2 };
    }
    Some(at)
}
