//! The forms in which programs commonly print a secret, or the password inside it.

use super::VALUE_BYTES_MIN;
use crate::http_client::url_text;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use percent_encoding::percent_decode_str;
use relais_protocol::access::redaction::url_passwords;
use reqwest::Url;
use serde_json::Value;
use std::fmt::Write;

/// Shorter lines of a value are not masked by themselves.
const LINE_BYTES_MIN: usize = 12;
/// The same for the base64 of a value inside a longer text.
const BASE64_BYTES_MIN: usize = 8;
/// The most passwords that are taken from one value.
const PASSWORDS_MAX: usize = 100;
/// The name of a field or parameter with a password has one of these words.
const PASSWORD_WORDS: [&str; 8] = ["pass", "pwd", "secret", "token", "key", "sig", "auth", "credential"];
/// The punctuation that URL encoders leave as it is: RFC 3986, Python's `quote`, `encodeURIComponent`, HTML forms and Java,
/// `encodeURI`, PHP, and .NET.
const KEPT_IN_URLS: [&str; 7] = ["-._~", "-._~/", "-._~!*'()", "-._*", "-._~!*'();/?:@&=+$,#", "-._", "-._!*()"];
/// The characters before which `printf %q` of bash puts a backslash, wherever they stand.
const SPECIAL_IN_BASH: &str = " !\"$&'()*,;<>?[\\]^`{|}";
/// How Python, PHP, Go and Jinja, Ruby, and XML write a double and a single quote in markup.
const QUOTES_IN_MARKUP: [(&str, &str); 5] =
    [("&quot;", "&#x27;"), ("&quot;", "&#039;"), ("&#34;", "&#39;"), ("&quot;", "&#39;"), ("&quot;", "&apos;")];

/// The case of the letters among hexadecimal digits.
#[derive(Clone, Copy)]
enum Case {
    Lower,
    Upper,
}

/// Returns all spellings of a secret, with duplicates.
pub(super) fn of(value: &str) -> Vec<String> {
    let value = value.trim();
    let lines = value.lines().map(str::trim).filter(|line| line.len() >= LINE_BYTES_MIN);
    parts(value).flat_map(|text| encodings(&text)).chain(lines.map(str::to_owned)).collect()
}

/// Returns the texts that are masked in each encoding: the passwords inside a value, and the value.
pub(super) fn parts(value: &str) -> impl Iterator<Item = String> {
    let passwords = passwords_in(value).into_iter().take(PASSWORDS_MAX);
    passwords.chain([value.to_owned()]).filter(|text| text.len() >= VALUE_BYTES_MIN)
}

fn is_password(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    PASSWORD_WORDS.iter().any(|word| name.contains(word))
}

/// Returns the passwords inside a URL, a connection string or JSON.
fn passwords_in(value: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut open = vec![(false, serde_json::from_str(value).unwrap_or_else(|_| Value::from(value)))];
    while let Some((is_secret, value)) = open.pop() {
        match value {
            Value::Object(fields) => open.extend(fields.into_iter().map(|(name, value)| (is_password(&name), value))),
            Value::Array(items) => open.extend(items.into_iter().map(|item| (is_secret, item))),
            Value::String(text) => {
                found.extend(passwords_in_text(&text));
                found.extend(is_secret.then_some(text));
            }
            _ => {}
        }
    }
    found
}

fn passwords_in_text(text: &str) -> Vec<String> {
    let pairs = text.split(|c: char| ";&?".contains(c) || c.is_whitespace()).filter_map(|pair| pair.split_once('='));
    let values = pairs.filter(|(name, _)| is_password(name)).map(|(_, value)| value.trim_matches(['"', '\'']));
    let written = url_passwords(text).chain(values);
    // Error messages show a URL without its query, and the path of a webhook is its password.
    let shown =
        Url::parse(text).ok().filter(|url| url.scheme().starts_with("http") && url.path().len() >= LINE_BYTES_MIN);
    let shown = shown.into_iter().flat_map(|url| [url_text(&url), url.path().to_owned()]);
    let decoded = |password| percent_decode_str(password).decode_utf8_lossy().into_owned();
    written.flat_map(|password| [password.to_owned(), decoded(password)]).chain(shown).collect()
}

/// Returns a text as it is, and in each encoding.
pub(super) fn encodings(text: &str) -> Vec<String> {
    let mut all = vec![text.to_owned()];
    all.extend(in_json(text));
    all.extend(in_urls(text));
    all.extend(in_code(text));
    all.extend(in_bash(text));
    all.extend(in_markup(text));
    all.extend(in_base64(text.as_bytes()));
    let digits = text.bytes().flat_map(|byte| [byte >> 4, byte & 15]);
    let hex: String = digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect();
    all.extend([hex.to_ascii_uppercase(), hex]);
    all
}

/// Writes each character for which `is_escaped` holds as `\uXXXX`.
fn with_unicode_escapes(text: &str, case: Case, is_escaped: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if !is_escaped(c) {
            escaped.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            match case {
                Case::Lower => write!(escaped, "\\u{unit:04x}").unwrap_or_default(),
                Case::Upper => write!(escaped, "\\u{unit:04X}").unwrap_or_default(),
            }
        }
    }
    escaped
}

fn json_escaped(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

fn in_json(text: &str) -> [String; 7] {
    let usual = json_escaped(text);
    let python = with_unicode_escapes(&usual, Case::Lower, |c| !c.is_ascii());
    let php = python.replace('/', "\\/");
    let go = with_unicode_escapes(&usual, Case::Lower, |c| "<>&".contains(c));
    let gson = with_unicode_escapes(&usual, Case::Lower, |c| "<>&='".contains(c));
    let dotnet =
        with_unicode_escapes(&usual.replace("\\\"", "\""), Case::Upper, |c| !c.is_ascii() || "<>&+'`\"".contains(c));
    let in_a_json_log = json_escaped(&usual);
    [usual, python, php, go, gson, dotnet, in_a_json_log]
}

fn in_urls(text: &str) -> Vec<String> {
    let mut all = Vec::new();
    for kept in KEPT_IN_URLS {
        for case in [Case::Upper, Case::Lower] {
            let encoded = percent_encoded(text, kept, case);
            // Most encoders agree on most texts, and a secret can be long.
            if !all.contains(&encoded) {
                all.extend([encoded.replace("%20", "+"), encoded]);
            }
        }
    }
    all
}

fn percent_encoded(text: &str, kept: &str, case: Case) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match case {
            _ if byte.is_ascii_alphanumeric() || kept.as_bytes().contains(&byte) => encoded.push(char::from(byte)),
            Case::Lower => write!(encoded, "%{byte:02x}").unwrap_or_default(),
            Case::Upper => write!(encoded, "%{byte:02X}").unwrap_or_default(),
        }
    }
    encoded
}

fn with_backslashes(text: &str, special: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if special.contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// As `printf %q` and `export -p` write it. A backslash before a leading `#` or `~` needs no spelling: it stays outside.
fn in_bash(text: &str) -> [String; 4] {
    let word = with_backslashes(text, SPECIAL_IN_BASH);
    // The versions of bash differ in these two.
    let with_tildes = word.replace("=~", "=\\~").replace(":~", ":\\~");
    let with_hashes = with_tildes.replace('#', "\\#");
    [word, with_tildes, with_hashes, with_backslashes(text, "\"$\\`")]
}

fn in_markup(text: &str) -> Vec<String> {
    let markup = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let mut all = Vec::from(QUOTES_IN_MARKUP.map(|(double, single)| markup.replace('"', double).replace('\'', single)));
    all.push(markup);
    all
}

/// As shells trace and quote it, and as Python's `repr`, SQL and CSV quote it.
fn in_code(text: &str) -> Vec<String> {
    let slashed = text.replace('\\', "\\\\").replace('\n', "\\n").replace('\t', "\\t").replace('\r', "\\r");
    let mut all: Vec<String> = ["'\\''", "'\"'\"'", "''"].iter().map(|quote| text.replace('\'', quote)).collect();
    all.extend([slashed.replace('\'', "\\'"), slashed, text.replace('"', "\"\"")]);
    // Without a UTF-8 locale, `bash -x` writes other bytes in octal.
    if !text.is_ascii() {
        let octal = |byte: u8| if byte.is_ascii() { char::from(byte).to_string() } else { format!("\\{byte:03o}") };
        all.push(text.replace('\\', "\\\\").replace('\'', "\\'").bytes().map(octal).collect());
    }
    all
}

fn in_base64(bytes: &[u8]) -> Vec<String> {
    let mut all = Vec::new();
    for engine in [STANDARD, URL_SAFE] {
        // `echo` adds a line end.
        all.extend([engine.encode(bytes), engine.encode([bytes, b"\n"].concat())]);
        // In the base64 of a longer text, the value begins at any of three offsets.
        let embedded = (0..3).map(|skipped| engine.encode(bytes[skipped..].as_chunks::<3>().0.as_flattened()));
        all.extend(embedded.filter(|part| part.len() >= BASE64_BYTES_MIN));
    }
    all
}
