//! A value as a user wrote it, with its position for error messages.

use relais_protocol::json_text::Json;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};

/// How an expression begins.
pub const EXPRESSION_START: &str = "${{";

/// Most fields are absent, so they share one value.
static ABSENT: LazyLock<Json> = LazyLock::new(Json::default);

/// Why a connection or a payload is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// The JSON pointer of the wrong value, from the value that was parsed.
    pub pointer: String,
    /// The cause and the next step.
    pub detail: String,
}

impl Invalid {
    pub(crate) fn new(pointer: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { pointer: pointer.into(), detail: detail.into() }
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.pointer.is_empty() { f.write_str(&self.detail) } else { write!(f, "{}: {}", self.pointer, self.detail) }
    }
}

impl std::error::Error for Invalid {}

/// A value, or why the input isn't one.
pub type Parsed<T> = Result<T, Invalid>;

/// A written value and its position. An absent field is null.
#[derive(Clone, Debug)]
pub struct Input {
    json: Json,
    parent: Arc<str>,
    /// Its key or index in the parent. The root has none.
    name: Option<Cow<'static, str>>,
}

impl Input {
    /// Returns a value at which positions start.
    #[must_use]
    pub fn root(json: Json) -> Self {
        Self::under("", json)
    }

    /// Returns a value at a position in something larger.
    #[must_use]
    pub fn under(pointer: &str, json: Json) -> Self {
        Self { json, parent: pointer.into(), name: None }
    }

    /// Returns the value as it is written.
    #[must_use]
    pub fn json(&self) -> &Json {
        &self.json
    }

    /// Returns the same, unless it is absent.
    #[must_use]
    pub fn given_json(&self) -> Option<Json> {
        self.is_given().then(|| self.json.clone())
    }

    /// Returns its key in the parent.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    /// Returns its JSON pointer.
    #[must_use]
    pub fn pointer(&self) -> String {
        match &self.name {
            Some(name) if name.contains(['~', '/']) => {
                format!("{}/{}", self.parent, name.replace('~', "~0").replace('/', "~1"))
            }
            Some(name) => [&self.parent, "/", name].concat(),
            None => self.parent.to_string(),
        }
    }

    /// Returns whether it is neither absent nor null.
    #[must_use]
    pub fn is_given(&self) -> bool {
        !self.json.is_null()
    }

    /// Returns whether an expression occurs anywhere in it.
    #[must_use]
    pub fn has_expression(&self) -> bool {
        self.json.text().contains(EXPRESSION_START)
    }

    /// Returns it if it is a string, with any expressions in it.
    #[must_use]
    pub fn as_str(&self) -> Option<Cow<'_, str>> {
        self.json.as_str()
    }

    /// Returns a string without its quotes, any other value as JSON, and nothing for null.
    #[must_use]
    pub fn as_written(&self) -> String {
        let other = || if self.is_given() { self.json.to_string() } else { String::new() };
        self.as_str().map_or_else(other, Cow::into_owned)
    }

    /// Returns an error at its position.
    pub fn invalid(&self, detail: impl Into<String>) -> Invalid {
        Invalid::new(self.pointer(), detail)
    }

    pub(crate) fn missing(&self) -> Invalid {
        self.invalid(format!("the field `{}` is required", self.name()))
    }

    /// Returns `root` with another value at its position.
    #[must_use]
    pub fn replaced_in(&self, root: &Json, value: Json) -> Json {
        fn replaced(map: &Json, keys: &[&str], value: Json) -> Json {
            let Some((key, below)) = keys.split_first() else { return value };
            map.with(key, replaced(&map.get(key), below, value))
        }
        replaced(root, &self.pointer().split('/').skip(1).collect::<Vec<_>>(), value)
    }

    /// Writes a value at its position in `root`, and creates the maps on the way.
    pub fn set_in(&self, root: &mut Value, value: impl Serialize) {
        let parent = self.parent.split('/').skip(1).fold(root, |map, key| &mut map[key]);
        parent[self.name()] = json!(value);
    }

    pub(super) fn field(&self, pointer: &Arc<str>, name: &'static str) -> Self {
        let json = self.json.member(name).unwrap_or_else(|| ABSENT.clone());
        Self { json, parent: pointer.clone(), name: Some(name.into()) }
    }

    /// Returns a member whose key is only known at run time.
    #[must_use]
    pub fn member(&self, key: &str) -> Self {
        Self { json: self.json.get(key), parent: self.pointer().into(), name: Some(key.to_owned().into()) }
    }

    /// Returns its members, if it is a map.
    pub fn members(&self) -> impl Iterator<Item = Self> {
        let parent: Arc<str> = self.pointer().into();
        let member = move |(key, json): (Cow<'_, str>, _)| Self {
            json,
            parent: parent.clone(),
            name: Some(key.into_owned().into()),
        };
        self.json.members().map(member)
    }

    /// Returns its items, if it is a list.
    pub fn items(&self) -> impl Iterator<Item = Self> {
        let parent: Arc<str> = self.pointer().into();
        let item = move |(index, json): (usize, _)| Self {
            json,
            parent: parent.clone(),
            name: Some(index.to_string().into()),
        };
        self.json.items().enumerate().map(item)
    }

    pub(crate) fn require_map(&self) -> Parsed<()> {
        if self.json.is_map() { Ok(()) } else { Err(self.invalid("expected an object like {\"field\": …}")) }
    }

    /// Returns the first member that isn't among `known`.
    pub(crate) fn unknown_member(&self, known: &[&str]) -> Option<Self> {
        self.json.members().find(|(name, _)| !known.contains(&&**name)).map(|(name, _)| self.member(&name))
    }

    /// Accepts null, or an object that has no other fields than `known`.
    pub(crate) fn only(&self, known: &[&str]) -> Parsed<()> {
        self.given(Self::require_map)?;
        self.unknown_member(known).map_or(Ok(()), |unknown| {
            Err(unknown.invalid(format!("unknown field {:?}; valid fields are {}", unknown.name(), known.join(", "))))
        })
    }

    /// Reads it if it is given.
    pub(crate) fn given<T>(&self, read: impl FnOnce(&Self) -> Parsed<T>) -> Parsed<Option<T>> {
        self.is_given().then(|| read(self)).transpose()
    }

    pub(crate) fn required<T>(&self, read: impl FnOnce(&Self) -> Parsed<T>) -> Parsed<T> {
        self.given(read)?.ok_or_else(|| self.missing())
    }

    /// Rejects it if it is given.
    pub(crate) fn forbid(&self, detail: &str) -> Parsed<()> {
        if self.is_given() { Err(self.invalid(detail)) } else { Ok(()) }
    }

    pub(crate) fn list<T>(&self, read: impl Fn(&Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        if !self.json.is_list() {
            return Err(self.invalid("expected a list; put the value in [ ]"));
        }
        if self.json.items().nth(1_000).is_some() {
            return Err(self.invalid("the list is too long; the maximum is 1000 items"));
        }
        self.items().map(|item| read(&item)).collect()
    }

    /// Reads a map of the user's own values.
    pub(crate) fn object(&self) -> Parsed<Map<String, Value>> {
        self.require_map()?;
        Ok(self.json.members().map(|(name, value)| (name.into_owned(), tree_of(&value))).collect())
    }

    pub(crate) fn tree(&self) -> Value {
        tree_of(&self.json)
    }

    pub(crate) fn text(&self) -> Parsed<String> {
        self.as_str().map(Cow::into_owned).ok_or_else(|| self.invalid("expected a string; put the value in quotes"))
    }

    /// Reads a string of letters, digits and `others`.
    pub(crate) fn word(&self, others: &str) -> Parsed<String> {
        let text = self.text()?;
        let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c));
        if !is_plain || !(1..=255).contains(&text.len()) || text.starts_with(['-', '.']) {
            return Err(self.invalid(format!(
                "this is not a valid name; use 1 to 255 letters, digits and `{others}`, and begin with a letter or digit"
            )));
        }
        Ok(text)
    }

    /// Reads the name or the address of a server. An IPv6 address has several colons.
    pub(crate) fn host(&self) -> Parsed<String> {
        let host = self.word("._-:")?;
        if host.matches(':').count() == 1 {
            return Err(self.invalid("specify only the hostname here, and put the port number in `port`"));
        }
        Ok(host)
    }

    /// Reads the name of a table, after its schema if it has one.
    pub(crate) fn table_name(&self) -> Parsed<Vec<String>> {
        let names = match self.json().is_list() {
            true => self.list(Input::identifier)?,
            false => self.identifier()?.split('.').map(str::to_owned).collect(),
        };
        if !(1..=2).contains(&names.len()) || names.iter().any(String::is_empty) {
            return Err(self.invalid(
                "this is not a valid table name; use a name like orders, sales.orders or [\"sales\", \"a.b\"]",
            ));
        }
        Ok(names)
    }

    /// Reads the name of something in a database.
    pub(crate) fn identifier(&self) -> Parsed<String> {
        let text = self.text()?;
        if !(1..=255).contains(&text.len()) || text.contains(char::is_control) {
            return Err(self.invalid("this is not a valid name; use 1 to 255 bytes without control characters"));
        }
        Ok(text)
    }

    /// Reads a string or a number with `parse`.
    pub(crate) fn parsed<T>(&self, parse: impl FnOnce(&str) -> Result<T, String>) -> Parsed<T> {
        let text = if self.json.as_number().is_some() { self.as_written() } else { self.text()? };
        parse(&text).map_err(|detail| self.invalid(detail))
    }

    pub(crate) fn number(&self, range: RangeInclusive<u32>) -> Parsed<u32> {
        let number = self.as_written().parse().ok();
        number
            .filter(|number| range.contains(number))
            .ok_or_else(|| self.invalid(format!("expected a whole number from {} to {}", range.start(), range.end())))
    }

    pub(crate) fn flag(&self) -> Parsed<bool> {
        self.json.as_bool().ok_or_else(|| self.invalid("expected true or false"))
    }

    pub(crate) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Parsed<T> {
        let text = self.text()?;
        choices.iter().find(|(name, _)| *name == text).map(|(_, choice)| *choice).ok_or_else(|| {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            self.invalid(format!("{text:?} is not supported; use one of {}", names.join(", ")))
        })
    }
}

/// Parsing the text again could change the last digit of a fraction.
fn tree_of(json: &Json) -> Value {
    if json.is_map() {
        json.members().map(|(name, value)| (name, tree_of(&value))).collect()
    } else if json.is_list() {
        json.items().map(|item| tree_of(&item)).collect()
    } else {
        let scalar = json.as_number().map(Value::from).or_else(|| json.as_bool().map(Value::from));
        scalar.or_else(|| json.as_str().map(Value::from)).unwrap_or_default()
    }
}
