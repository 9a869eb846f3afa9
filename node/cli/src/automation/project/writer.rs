//! Writes documents as YAML that reads back as the same values.

use crate::work::submit::input::tree::Node;
use crate::work::submit::input::yaml;

/// YAML finds the colon of a key only within 1,024 characters. A longer key must be announced with `?`.
const PLAIN_KEY_BYTES_MAX: usize = 1_000;

/// Returns a document, with a line break at its end.
pub(crate) fn write(document: &Node) -> String {
    let mut text = String::new();
    add(document, 0, &mut text);
    text.trim_start().to_owned()
}

/// Adds what follows the colon of a key, or the dash of an item.
fn add(node: &Node, indent: usize, text: &mut String) {
    let margin = " ".repeat(indent);
    match node {
        Node::Map(entries) if !entries.is_empty() => {
            text.push('\n');
            for (key, value) in entries {
                let key = scalar(key);
                if key.len() > PLAIN_KEY_BYTES_MAX {
                    *text += &format!("{margin}? {key}\n{margin}:");
                } else {
                    *text += &format!("{margin}{key}:");
                }
                add(value, indent + 2, text);
            }
        }
        Node::List(items) if items.iter().any(|item| matches!(**item, Node::Map(_) | Node::List(_))) => {
            text.push('\n');
            for item in items {
                let mut inner = String::new();
                add(item, indent + 2, &mut inner);
                *text += &format!("{margin}- {}", inner.trim_start());
            }
        }
        Node::Text(lines) if is_block(lines) => {
            *text += if lines.ends_with('\n') { " |\n" } else { " |-\n" };
            lines.lines().for_each(|line| *text += &format!("{}{line}\n", if line.is_empty() { "" } else { &margin }));
        }
        _ => *text += &format!(" {}\n", inline(node)),
    }
}

fn inline(node: &Node) -> String {
    match node {
        Node::Text(text) => scalar(text),
        Node::Plain { json, .. } => json.clone(),
        Node::List(items) => format!("[{}]", items.iter().map(|item| inline(item)).collect::<Vec<_>>().join(", ")),
        Node::Map(_) => "{}".to_owned(),
    }
}

/// Returns whether a text of several lines can stand as it is.
fn is_block(text: &str) -> bool {
    let is_plain = |c: char| c == '\n' || c == ' ' || !c.is_control() && !c.is_whitespace() && c != '\u{feff}';
    text.contains('\n')
        && !text.starts_with([' ', '\n'])
        && !text.ends_with("\n\n")
        && !text.contains(" \n")
        && !text.ends_with(' ')
        && text.chars().all(is_plain)
}

fn scalar(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_./- ".contains(c);
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/' || c == '_')
        && !text.ends_with(' ')
        && text.chars().all(is_plain);
    if is_word && yaml::json(text).starts_with('"') {
        return text.to_owned();
    }
    // YAML allows fewer characters between quotes than JSON does.
    let is_special =
        |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}');
    let quoted = serde_json::Value::from(text).to_string();
    if !quoted.contains(is_special) {
        return quoted;
    }
    quoted.chars().map(|c| if is_special(c) { format!("\\u{:04x}", u32::from(c)) } else { c.into() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn what_is_written_reads_back_the_same() {
        let long = "k".repeat(2_000);
        let texts = [
            "a b", "true", "1.10", "", " x", "a: b", "#", "a\nb\n", "a\n\nb", " a\nb", "a\n\n", "${{ x }}", "ü\t\"",
            "<<", "null", &long,
        ];
        let value = json!({"texts": texts, "each": texts.map(|text| json!({text: text})), "more": [[1, null], [], {}, [{"a": [true]}]]});
        let text = write(&yaml::read(&value.to_string()).expect("JSON is YAML")[0]);
        let read = yaml::read(&text).expect(&text)[0].to_json(None).expect("JSON");
        assert_eq!(serde_json::from_str::<Value>(&read).expect("JSON"), value, "{text}");
    }
}
