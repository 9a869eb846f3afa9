//! The values of a YAML or TOML file, and the JSON job spec that they make.
//!
//! In both formats `1.10` without quotes is a number. As the value of a label, a variable or an argument it must stay the
//! text `1.10`, so unquoted values keep the text that was written until their place in the spec is known.

use std::rc::Rc;

/// Lists and maps can be nested this deep, as in JSON.
pub(super) const MAX_DEPTH: usize = 127;
/// Longer job specs are refused. Aliases could repeat a short text until it fills the memory.
const MAX_JSON_BYTES: usize = 64 << 20;

/// The fields of a job that are text, whatever their value looks like. `*` stands for any key or index.
const TEXT_FIELDS: [&str; 27] = [
    "kind",
    "name",
    "queue",
    "idempotency_key",
    "ref",
    "unique/key",
    "share",
    "debounce/key",
    "concurrency/key",
    "labels/*",
    "requires/labels/*",
    "depends_on/*/id",
    "depends_on/*/ref",
    "notify/webhook/url",
    "notify/webhook/secret",
    "files/*/path",
    "files/*/content",
    "files/*/base64",
    "files/*/mode",
    "payload/command/*",
    "payload/env/*",
    "payload/headers/*",
    "payload/cwd",
    "payload/umask",
    "alert/to/*",
    "payload/stdin",
    "payload/url",
];
/// The kinds whose payload has the text fields above. The payloads of other kinds are up to their handlers.
const KINDS_WITH_TEXT: [&str; 2] = ["exec", "http"];

/// A value of a file.
#[derive(Debug)]
pub(crate) enum Node {
    /// Quoted text.
    Text(String),
    /// A value without quotes: the text as it was written, and its meaning as JSON in places that are not text.
    Plain { written: String, json: String },
    /// A list.
    List(Vec<Rc<Node>>),
    /// A map. No key is there twice.
    Map(Vec<(String, Rc<Node>)>),
}

impl Node {
    /// Returns the job spec as a JSON object.
    ///
    /// # Errors
    /// If this is not a map, or the JSON text would be too long.
    pub(crate) fn to_job(&self) -> Result<String, String> {
        match self {
            Self::Map(entries) => {
                let kind = entries.iter().find(|(key, _)| key == "kind").map_or("", |(_, kind)| kind.as_text());
                let mut writer = Writer {
                    texts: &TEXT_FIELDS,
                    payload_has_text: KINDS_WITH_TEXT.contains(&kind),
                    json: String::new(),
                };
                writer.write(self, &mut Vec::new())?;
                Ok(writer.json)
            }
            Self::List(_) => Err("a list".to_owned()),
            scalar => Err(format!("`{}`", scalar.as_text().chars().take(30).collect::<String>())),
        }
        .map_err(|found| format!("{found}, not a job spec; write a map with `kind` and `payload`"))
    }

    /// Returns any value as JSON. `texts` are its fields that are text, like those of a job.
    ///
    /// # Errors
    /// If the JSON text would be too long.
    pub(crate) fn to_json(&self, texts: &[&str]) -> Result<String, String> {
        let mut writer = Writer { texts, payload_has_text: true, json: String::new() };
        writer.write(self, &mut Vec::new()).map(|()| writer.json)
    }

    /// Returns the value of a key in a map.
    pub(crate) fn get(&self, key: &str) -> Option<&Rc<Self>> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|(known, _)| known == key).map(|(_, value)| value)
    }

    /// Returns the text of a scalar.
    pub(crate) fn as_text(&self) -> &str {
        match self {
            Self::Text(text) | Self::Plain { written: text, .. } => text,
            Self::List(_) | Self::Map(_) => "",
        }
    }
}

struct Writer<'t> {
    texts: &'t [&'t str],
    payload_has_text: bool,
    json: String,
}

impl Writer<'_> {
    /// Appends a value. `path` has the keys that lead to it; list items have the key `*`.
    fn write<'a>(&mut self, node: &'a Node, path: &mut Vec<&'a str>) -> Result<(), String> {
        match node {
            // The follow-up job and the job of a schedule are jobs of their own.
            Node::Map(_) if *path == ["on_complete"] || *path == ["job"] => self.json += &node.to_job()?,
            Node::Text(text) => self.text(text),
            // Both formats write an octal number like this.
            Node::Plain { written, .. }
                if matches!(path[..], [.., "files", "*", "mode"] | [.., "umask"])
                    && self.is_text(path)
                    && written.starts_with("0o") =>
            {
                self.text(&format!("{:0>3}", &written["0o".len()..]));
            }
            Node::Plain { written, json } if self.is_text(path) && (json != "null" || is_item(path)) => {
                self.text(written);
            }
            Node::Plain { json, .. } => self.json += json,
            Node::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.json.push(if index == 0 { '[' } else { ',' });
                    path.push("*");
                    self.write(item, path)?;
                    path.pop();
                }
                self.json += if items.is_empty() { "[]" } else { "]" };
            }
            Node::Map(entries) => {
                for (index, (key, value)) in entries.iter().enumerate() {
                    self.json.push(if index == 0 { '{' } else { ',' });
                    self.text(key);
                    self.json.push(':');
                    path.push(key);
                    self.write(value, path)?;
                    path.pop();
                }
                self.json += if entries.is_empty() { "{}" } else { "}" };
            }
        }
        if self.json.len() > MAX_JSON_BYTES {
            return Err("longer than 64 MiB".to_owned());
        }
        Ok(())
    }

    fn text(&mut self, text: &str) {
        self.json += &serde_json::Value::from(text).to_string();
    }

    fn is_text(&self, path: &[&str]) -> bool {
        let matches = |field: &str| {
            let mut keys = field.split('/');
            path.iter().all(|key| keys.next().is_some_and(|pattern| pattern == "*" || pattern == *key))
                && keys.next().is_none()
        };
        let first = path.first().copied().unwrap_or_default();
        (self.payload_has_text || first != "payload")
            && self.texts.iter().any(|field| field.starts_with(first) && matches(field))
    }
}

/// Returns true for items of lists and of maps with keys of the user's choice. There, an empty value is an empty text; in
/// other fields, it is the same as an omitted field.
fn is_item(path: &[&str]) -> bool {
    matches!(path, [.., "labels" | "env" | "headers", _] | [.., "*"])
}
