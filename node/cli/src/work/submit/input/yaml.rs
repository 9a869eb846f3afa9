//! Reads YAML 1.2 files: documents, anchors, aliases and merge keys (`<<`).
//!
//! A few aliases can stand for more values than any machine holds. So each value knows the size that it has with its
//! aliases written out, and the reader adds up what they repeat before it does any work for them.

use super::tree::{MAX_DEPTH, Node};
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Tag};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

/// The key that copies the entries of other maps into a map.
const MERGE_KEY: &str = "<<";
/// What a value or a key counts besides its text, in bytes. It stands for the work that even an empty one takes.
const VALUE_BYTES: usize = 32;
/// How much the aliases and merge keys of a file may repeat, in bytes.
const REPEATED_BYTES_MAX: usize = 256 << 20;

/// A list or map that is not complete yet.
struct Open {
    anchor: usize,
    line: usize,
    /// The levels of lists and maps inside.
    depth: usize,
    /// The size of the values inside.
    bytes: usize,
    content: Content,
}

enum Content {
    List(Vec<Rc<Node>>),
    Map { entries: Vec<(String, Rc<Node>)>, names: HashSet<String>, key: Option<Key>, merged: Vec<Rc<Node>> },
}

enum Key {
    Name(String),
    Merge,
}

/// A complete value.
#[derive(Clone)]
struct Value {
    node: Rc<Node>,
    /// The levels of lists and maps in it.
    depth: usize,
    /// Its size with all aliases written out.
    bytes: usize,
}

#[derive(Default)]
struct Reader {
    open: Vec<Open>,
    anchors: HashMap<usize, Value>,
    documents: Vec<Rc<Node>>,
    repeated_bytes: usize,
}

/// Returns the values of all documents. Empty documents are left out.
///
/// # Errors
/// If the text is not YAML, or has something that a job can't have. The message has the line.
pub(crate) fn read(text: &str) -> Result<Vec<Rc<Node>>, String> {
    let mut reader = Reader::default();
    for event in Parser::new_from_str(&escape_unprintable_json(text)) {
        let (event, span) = event.map_err(|error| describe(&error))?;
        let line = span.start.line();
        reader.handle(event, line).map_err(|reason| format!("{reason} at line {line}"))?;
    }
    let is_empty = |node: &Node| matches!(node, Node::Plain { written, .. } if written.is_empty());
    reader.documents.retain(|document| !is_empty(document));
    Ok(reader.documents)
}

/// Stored definitions are JSON, whose strings can contain characters that the YAML parser only accepts as escapes.
fn escape_unprintable_json(text: &str) -> Cow<'_, str> {
    let is_unprintable = |c: char| matches!(c, '\u{7f}'..='\u{9f}' | '\u{fffe}' | '\u{ffff}');
    if !text.contains(is_unprintable) || serde_json::from_str::<&RawValue>(text).is_err() {
        return text.into();
    }
    text.chars().map(|c| if is_unprintable(c) { format!("\\u{:04x}", u32::from(c)) } else { c.into() }).collect()
}

fn describe(error: &ScanError) -> String {
    let position = format!("at line {} column {}", error.marker().line(), error.marker().col() + 1);
    // Shell redirections and pipes in a list, such as `[echo, >out]`, are the usual cause.
    if let Some(first) = error.info().strip_prefix("unexpected character: `").and_then(|rest| rest.chars().next()) {
        return format!("the value {position} begins with `{first}`, so it must be quoted");
    }
    if error.info() == "found unprintable character" {
        return format!("there is a control character {position}; remove it, or write an escape such as \"\\u001b\"");
    }
    format!("{} {position}", error.info())
}

impl Reader {
    fn handle(&mut self, event: Event<'_>, line: usize) -> Result<(), String> {
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain = is_plain(style, tag.as_deref())?;
                if is_plain && text == MERGE_KEY && self.set_merge_key() {
                    return Ok(());
                }

                // YAML would drop the `!` of `run: ! grep …`, and so turn a check into its opposite.
                let is_negated = style == ScalarStyle::Plain && tag.is_some_and(|tag| tag.suffix == "!");
                let text = if is_negated && self.is_at_script() { format!("! {text}") } else { text.into_owned() };

                let bytes = VALUE_BYTES + text.len();
                let node = if is_plain { Node::Plain { json: json(&text), written: text } } else { Node::Text(text) };
                self.complete(anchor, Value { node: Rc::new(node), depth: 0, bytes })
            }
            Event::SequenceStart(anchor, tag) => self.start(anchor, line, tag.as_deref(), Content::List(Vec::new())),
            Event::MappingStart(anchor, tag) => {
                let content =
                    Content::Map { entries: Vec::new(), names: HashSet::new(), key: None, merged: Vec::new() };
                self.start(anchor, line, tag.as_deref(), content)
            }
            Event::SequenceEnd | Event::MappingEnd => self.end(),
            Event::Alias(anchor) => {
                let value = self.anchors.get(&anchor).cloned().ok_or("an alias refers to a value that contains it")?;
                self.repeat(value.bytes)?;
                self.complete(0, value)
            }
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentStart(_) | Event::DocumentEnd => {
                Ok(())
            }
        }
    }

    fn start(&mut self, anchor: usize, line: usize, tag: Option<&Tag>, content: Content) -> Result<(), String> {
        if let Some(tag) = tag.filter(|tag| !tag.is_yaml_core_schema() || !["seq", "map"].contains(&&*tag.suffix)) {
            return Err(unknown_tag(tag));
        }
        self.check_depth(1)?;
        self.open.push(Open { anchor, line, depth: 0, bytes: 0, content });
        Ok(())
    }

    /// Refuses a value with this many levels at the current place.
    fn check_depth(&self, depth: usize) -> Result<(), String> {
        if depth + self.open.len() > MAX_DEPTH {
            return Err(format!("lists and maps are nested more than {MAX_DEPTH} levels deep"));
        }
        Ok(())
    }

    fn repeat(&mut self, bytes: usize) -> Result<(), String> {
        self.repeated_bytes += bytes;
        if self.repeated_bytes > REPEATED_BYTES_MAX {
            return Err(format!("aliases and `<<` expand to more than {} MiB", REPEATED_BYTES_MAX >> 20));
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), String> {
        let Some(Open { anchor, line, depth, bytes, content }) = self.open.pop() else { return Ok(()) };
        let node = match content {
            Content::List(items) => Node::List(items),
            Content::Map { mut entries, mut names, merged, .. } => {
                let own = entries.len();
                merge(&mut entries, &mut names, &merged)
                    .map_err(|reason| format!("{reason} in the map that begins at line {line}"))?;
                self.repeat(entries[own..].iter().map(|(name, _)| VALUE_BYTES + name.len()).sum())?;
                Node::Map(entries)
            }
        };
        self.complete(anchor, Value { node: Rc::new(node), depth: depth + 1, bytes: VALUE_BYTES + bytes })
    }

    /// Adds a complete value to the list or map around it.
    fn complete(&mut self, anchor: usize, value: Value) -> Result<(), String> {
        if anchor > 0 {
            self.anchors.insert(anchor, value.clone());
        }
        let Value { node, depth, bytes } = value;
        self.check_depth(depth)?;
        let Some(around) = self.open.last_mut() else {
            self.documents.push(node);
            return Ok(());
        };
        around.depth = around.depth.max(depth);
        around.bytes += bytes;
        match &mut around.content {
            Content::List(items) => items.push(node),
            Content::Map { entries, names, key, merged } => match key.take() {
                Some(Key::Merge) => merged.push(node),
                Some(Key::Name(name)) => entries.push((name, node)),
                None if matches!(*node, Node::List(_) | Node::Map(_)) => {
                    return Err("a list or a map can't be a key".to_owned());
                }
                None => {
                    let name = node.as_text().to_owned();
                    if !names.insert(name.clone()) {
                        return Err(format!("duplicate key `{name}`"));
                    }
                    *key = Some(Key::Name(name));
                }
            },
        }
        Ok(())
    }

    fn is_at_script(&self) -> bool {
        let around = self.open.last().map(|open| &open.content);
        matches!(around, Some(Content::Map { key: Some(Key::Name(name)), .. }) if name == "run")
    }

    /// Returns false if no key can be here.
    fn set_merge_key(&mut self) -> bool {
        match self.open.last_mut().map(|open| &mut open.content) {
            Some(Content::Map { key: key @ None, .. }) => {
                *key = Some(Key::Merge);
                true
            }
            _ => false,
        }
    }
}

/// Copies the entries of the merged maps whose keys are not there yet.
fn merge(
    entries: &mut Vec<(String, Rc<Node>)>,
    names: &mut HashSet<String>,
    merged: &[Rc<Node>],
) -> Result<(), &'static str> {
    for node in merged {
        match &**node {
            Node::List(maps) => merge(entries, names, maps)?,
            Node::Map(others) => {
                for (name, value) in others {
                    if names.insert(name.clone()) {
                        entries.push((name.clone(), Rc::clone(value)));
                    }
                }
            }
            _ => return Err("the value of `<<` must be a map or a list of maps"),
        }
    }
    Ok(())
}

/// Returns true if the scalar can be more than text.
fn is_plain(style: ScalarStyle, tag: Option<&Tag>) -> Result<bool, String> {
    match tag {
        None => Ok(style == ScalarStyle::Plain),
        Some(tag) if tag.handle.is_empty() && tag.suffix == "!" => Ok(false),
        Some(tag) if tag.is_yaml_core_schema() => match tag.suffix.as_str() {
            "str" => Ok(false),
            "int" | "float" | "bool" | "null" => Ok(true),
            _ => Err(unknown_tag(tag)),
        },
        Some(tag) => Err(unknown_tag(tag)),
    }
}

fn unknown_tag(tag: &Tag) -> String {
    if tag.suffix == "!" {
        return "a value that begins with `!` must be quoted".to_owned();
    }
    let name = if tag.is_yaml_core_schema() { format!("!!{}", tag.suffix) } else { tag.to_string() };
    format!("the tag `{name}` is not supported; remove it, or quote the value if it is meant to begin with `!`")
}

/// Returns the JSON value of an unquoted scalar. What looks different as a JSON number stays text, such as `0123`.
pub(crate) fn json(text: &str) -> String {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => "null".to_owned(),
        "true" | "True" | "TRUE" => "true".to_owned(),
        "false" | "False" | "FALSE" => "false".to_owned(),
        _ if serde_json::from_str::<serde_json::Number>(text).is_ok_and(|_| text.trim() == text) => text.to_owned(),
        _ => serde_json::Value::from(text).to_string(),
    }
}
