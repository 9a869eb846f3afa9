//! JSON values whose strings have expressions. A value is rendered once, and its place decides how it is escaped.

use crate::expression::{self, Expr, Names, Scope, Type, Uses, text_of};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::escaped;
use serde_json::Value;

/// How an expression begins.
pub(crate) const OPEN: &str = "${{";
/// All characters but those that mean nothing in a URL.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// What a copy replaces in its paths.
const PLACEHOLDERS: [&str; 5] = ["{date}", "{year}", "{month}", "{day}", "{time}"];

/// A kind of place in which an expression may stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Text,
    /// An expression that is the whole string keeps the type of its value.
    Json,
    /// Behind the host of a URL.
    Url,
    /// The path of a copy.
    Path,
    /// A pattern for the files of a copy.
    Pattern,
}

#[derive(Debug)]
pub(crate) enum Template {
    Fixed(Value),
    Text(Text),
    List(Vec<Template>),
    Map(Vec<(String, Template)>),
}

/// A string with at least one expression.
#[derive(Debug)]
pub(crate) struct Text {
    /// Each expression with the text before it, and with its own text.
    parts: Vec<(String, Expr, String)>,
    end: String,
    place: Place,
    uses_item: bool,
    /// The type of the last expression, if it is known.
    known_type: Option<Type>,
}

/// Turns JSON values into templates.
pub(crate) struct Compiler<'a> {
    pub(crate) names: Names<'a>,
    /// Returns the kind of the place with this path, or why it can't have an expression.
    pub(crate) place: &'a dyn Fn(&[&str]) -> Result<Place, &'static str>,
    pub(crate) uses: &'a mut Uses,
    /// Their pointers are the paths.
    pub(crate) errors: &'a mut FieldErrors,
}

impl Compiler<'_> {
    pub(crate) fn compile(&mut self, value: &Value, path: &[&str]) -> Template {
        let pointer = |path: &[&str]| path.iter().map(|key| format!("/{}", escaped(key))).collect::<String>();
        match value {
            Value::String(text) if text.contains(OPEN) => {
                let text = (self.place)(path).map_err(str::to_owned).and_then(|place| self.text(text, place));
                text.map(Template::Text).unwrap_or_else(|why| {
                    push(self.errors, &pointer(path), &why);
                    Template::Fixed(value.clone())
                })
            }
            Value::Array(items) => {
                let item = |(at, item): (usize, _)| self.compile(item, &[path, &[&at.to_string()]].concat());
                Template::List(items.iter().enumerate().map(item).collect())
            }
            Value::Object(map) => {
                let entry = |(key, value): (&String, _)| {
                    let path = [path, &[key.as_str()]].concat();
                    if key.contains(OPEN) {
                        push(self.errors, &pointer(&path), "a key can't have an expression");
                    }
                    (key.clone(), self.compile(value, &path))
                };
                Template::Map(map.iter().map(entry).collect())
            }
            _ => Template::Fixed(value.clone()),
        }
    }

    fn text(&mut self, mut rest: &str, place: Place) -> Result<Text, String> {
        let (mut parts, mut known_type, items_before) = (Vec::new(), None, self.uses.item);
        while let Some((before, after)) = rest.split_once(OPEN) {
            let end = end_of_expression(after).ok_or("has `${{` without its `}}`")?;
            let source = after[..end].trim();
            let named = |why: String| format!("`{source:.80}`: {why}");
            let parsed = expression::parse(source).map_err(named)?;
            known_type = parsed.check(self.names, self.uses).map_err(named)?;
            parts.push((before.to_owned(), parsed, source.to_owned()));
            rest = &after[end + "}}".len()..];
        }
        let has_host = |start: &str| start.split_once("://").is_some_and(|(_, rest)| rest.find(['/', '?']) > Some(0));
        if place == Place::Url && !has_host(&parts[0].0) {
            return Err(
                "an expression can't choose the host; it may stand behind the `/` or `?` that ends the host".to_owned()
            );
        }
        Ok(Text { parts, end: rest.to_owned(), place, uses_item: self.uses.item > items_before, known_type })
    }
}

/// Finds the `}}` that is neither in a string nor the end of a map.
fn end_of_expression(text: &str) -> Option<usize> {
    let (mut quote, mut maps, mut chars) = (None, 0_usize, text.char_indices());
    while let Some((at, c)) = chars.next() {
        match (c, quote) {
            ('\\', Some(_)) => drop(chars.next()),
            (_, Some(open)) => quote = (c != open).then_some(open),
            ('\'' | '"', None) => quote = Some(c),
            ('{', None) => maps += 1,
            ('}', None) if maps == 0 && text[at..].starts_with("}}") => return Some(at),
            ('}', None) => maps = maps.saturating_sub(1),
            _ => {}
        }
    }
    None
}

impl Text {
    /// Returns whether it is one expression whose value keeps its type. YAML may add a line break to it.
    fn keeps_type(&self) -> bool {
        self.place == Place::Json && self.parts.len() == 1 && self.parts[0].0.is_empty() && self.end.trim().is_empty()
    }

    /// Without a scope, each expression has a harmless value.
    pub(crate) fn render(&self, scope: Option<Scope<'_>>) -> Result<Value, String> {
        let mut text = String::new();
        for (before, expression, source) in &self.parts {
            let named = |why: String| format!("`{source:.80}`: {why}");
            let value = scope.map_or_else(|| Ok("x".into()), |scope| expression.value(scope)).map_err(named)?;
            if self.keeps_type() {
                return Ok(value);
            }
            text += before;
            text += &text_of(&value).and_then(|value| escape(self.place, value)).map_err(named)?;
        }
        text += &self.end;
        let path = if self.place == Place::Url { text.split('?').next().unwrap_or_default() } else { &text };
        if matches!(self.place, Place::Url | Place::Path)
            && path.split(['/', '\\']).any(|part| part == ".." || part == ".")
        {
            return Err(format!("`{text:.200}` has `..` or `.`, which could lead out of its folder"));
        }
        Ok(text.into())
    }
}

fn escape(place: Place, value: String) -> Result<String, String> {
    let refused = |why: &str| Err(format!("its value `{value:.200}` {why}"));
    match place {
        Place::Text | Place::Json => Ok(value),
        Place::Url => Ok(utf8_percent_encode(&value, ENCODED).to_string()),
        Place::Path if value.is_empty() => Err("its value is empty, so the path would be the folder above".to_owned()),
        Place::Path if value.starts_with(['/', '\\']) => refused("is an absolute path"),
        Place::Path if PLACEHOLDERS.iter().any(|one| value.contains(one)) => refused("has a placeholder of copies"),
        Place::Path => Ok(value),
        Place::Pattern if value.contains('\\') => refused("has a backslash"),
        Place::Pattern => {
            Ok(value.chars().map(|c| if "*?[]{},".contains(c) { format!("[{c}]") } else { c.into() }).collect())
        }
    }
}

impl Template {
    /// Returns the type of its value, if that is known before a run.
    pub(crate) fn known_type(&self) -> Option<Type> {
        match self {
            Self::Fixed(value) => Some(Type::of(value)),
            Self::Text(text) if text.keeps_type() => text.known_type,
            Self::Text(_) => Some(Type::String),
            Self::List(_) => Some(Type::List),
            Self::Map(_) => Some(Type::Map),
        }
    }

    /// Returns its value. See [`Text::render`].
    pub(crate) fn render(&self, scope: Option<Scope<'_>>) -> Result<Value, String> {
        match self {
            Self::Fixed(value) => Ok(value.clone()),
            Self::Text(text) => text.render(scope),
            Self::List(items) => items.iter().map(|item| item.render(scope)).collect(),
            Self::Map(entries) => entries.iter().map(|(key, value)| Ok((key.clone(), value.render(scope)?))).collect(),
        }
    }

    /// Writes it as JSON text to `piece`. At a string that depends on the item, it moves both to `done`.
    pub(crate) fn write<'a>(
        &'a self,
        scope: Scope<'_>,
        piece: &mut String,
        done: &mut Vec<(String, &'a Text)>,
    ) -> Result<(), String> {
        match self {
            Self::Text(text) if text.uses_item => done.push((std::mem::take(piece), text)),
            Self::List(items) if !items.is_empty() => {
                for (at, item) in items.iter().enumerate() {
                    piece.push(if at == 0 { '[' } else { ',' });
                    item.write(scope, piece, done)?;
                }
                piece.push(']');
            }
            Self::Map(entries) if !entries.is_empty() => {
                for (at, (key, value)) in entries.iter().enumerate() {
                    *piece += &format!("{}{}:", if at == 0 { '{' } else { ',' }, Value::from(key.as_str()));
                    value.write(scope, piece, done)?;
                }
                piece.push('}');
            }
            _ => *piece += &self.render(Some(scope))?.to_string(),
        }
        Ok(())
    }
}
