//! The values of a YAML or TOML file, and the JSON job spec that they make.
//!
//! In both formats `1.10` without quotes is a number. As the value of a label, a variable or an argument it must stay the
//! text `1.10`, so unquoted values keep the text that was written until their place in the spec is known.

use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::{Form, Spelling, Type, job, types};
use std::rc::Rc;

/// Lists and maps can be nested this deep, as in JSON.
pub(super) const MAX_DEPTH: usize = 127;
/// Longer job specs are refused. Aliases could repeat a short text until it fills the memory.
const MAX_JSON_BYTES: usize = 64 << 20;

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
            Self::Map(_) => return self.to_json(Some(&types::job())),
            Self::List(_) => Err("a list".to_owned()),
            scalar => Err(format!("`{}`", scalar.as_text().chars().take(30).collect::<String>())),
        }
        .map_err(|found| format!("{found}, not a job spec; expected a map with `kind` and `payload`"))
    }

    /// Returns any value as JSON. Its type says which parts are text.
    ///
    /// # Errors
    /// If the JSON text would be too long.
    pub(crate) fn to_json(&self, described: Option<&Type>) -> Result<String, String> {
        let mut writer = Writer { json: String::new() };
        writer.write(self, described).map(|()| writer.json)
    }

    /// Returns the type of a member of this map, which has the type `own`.
    pub(crate) fn type_of<'t>(&self, key: &str, own: Option<&'t Type>) -> Option<&'t Type> {
        if !matches!(own?.form, Form::Job) {
            return own?.member(key);
        }

        // The kind is looked up only for one key, since a map can have very many.
        let kind = if key == "payload" { self.get("kind") } else { None };
        job::of_kind(kind.map_or(JobKind::Custom, |kind| JobKind::meant_by(kind.as_text()))).member(key)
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

struct Writer {
    json: String,
}

impl Writer {
    /// Appends a value.
    fn write(&mut self, node: &Node, described: Option<&Type>) -> Result<(), String> {
        match node {
            Node::Text(text) => self.text(text),
            Node::Plain { written, json } => match described.and_then(Type::spelling) {
                // Both formats write an octal number like this.
                Some(Spelling::Octal) if written.starts_with("0o") => {
                    self.text(&format!("{:0>3}", &written["0o".len()..]));
                }
                Some(spelling) if json != "null" || spelling == Spelling::Verbatim => self.text(written),
                _ => self.json += json,
            },
            Node::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.json.push(if index == 0 { '[' } else { ',' });
                    self.write(item, described.and_then(Type::item))?;
                }
                self.json += if items.is_empty() { "[]" } else { "]" };
            }
            Node::Map(entries) => {
                for (index, (key, value)) in entries.iter().enumerate() {
                    self.json.push(if index == 0 { '{' } else { ',' });
                    self.text(key);
                    self.json.push(':');
                    self.write(value, node.type_of(key, described))?;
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
}
