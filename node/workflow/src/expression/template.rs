//! JSON values whose strings have expressions. A value is rendered once, and its place decides how it is escaped.

use crate::expression::{self, Expr, Scope, text_of};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use relais_formats::statement::names;
use relais_spec::json::Json;
use std::collections::BTreeSet;

/// The most bytes that expressions may put into one template. No job takes half as many.
const RENDERED_BYTES_MAX: usize = 8 << 20;
const TOO_LONG: &str = "the result exceeds 8 MiB; store the data elsewhere and pass its location";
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
    /// A URL. Up to the end of its host, the checks allow only values that the author has listed.
    Url,
    /// The path of a copy.
    Path,
    /// A pattern for the files of a copy.
    Pattern,
    /// A path that can have patterns.
    PathPattern,
    /// The table of a copy.
    Table,
    /// A query. An expression and the letters around it are the name of a table or a column.
    Sql,
    /// A request's body in the text of a form.
    Form,
    /// A request's body in XML.
    Xml,
}

/// A value, and its strings that have expressions.
#[derive(Debug)]
pub(crate) struct Template {
    source: Json,
    /// Each such string as a part of `source`, and parsed.
    texts: Vec<(Json, Text)>,
}

/// A string with at least one expression.
#[derive(Debug)]
pub(crate) struct Text {
    /// Each expression with the text before it, and with its own text.
    parts: Vec<(String, Expr, String)>,
    end: String,
    place: Place,
}

/// Calls `visit` for each part of a value in which [`OPEN`] occurs, in the order of their text. `path` leads to the value.
pub(crate) fn walk(value: &Json, path: &[&str], visit: &mut dyn FnMut(&[&str], &Json)) {
    if !value.text().contains(OPEN) {
        return;
    }

    visit(path, value);
    for (position, item) in value.items().enumerate() {
        walk(&item, &[path, &[&position.to_string()]].concat(), visit);
    }
    for (name, member) in value.members() {
        walk(&member, &[path, &[&name]].concat(), visit);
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

/// Puts an expression in front of its error.
pub(crate) fn named(source: &str, why: &str) -> String {
    format!("`{source:.80}`: {why}")
}

impl Text {
    /// Parses a string in which [`OPEN`] occurs.
    pub(crate) fn parse(mut rest: &str, place: Place) -> Result<Self, String> {
        let mut parts = Vec::new();
        while let Some((before, after)) = rest.split_once(OPEN) {
            let end = end_of_expression(after).ok_or("contains `${{` without a closing `}}`")?;
            let source = after[..end].trim();
            let parsed = expression::parse(source).map_err(|why| named(source, &why))?;
            parts.push((before.to_owned(), parsed, source.to_owned()));
            rest = &after[end + "}}".len()..];
        }

        let mut text = Self { parts, end: rest.to_owned(), place };
        if place == Place::Sql {
            text.mark_names();
        }
        Ok(text)
    }

    /// Marks each name that has an expression, such as `stage.${{ item }}_old`. The engine puts quotes around it.
    fn mark_names(&mut self) {
        let is_of_name = |c: char| c.is_alphanumeric() || c == '_' || c == '.';
        let close =
            |after: &mut String| after.insert(after.find(|c| !is_of_name(c)).unwrap_or(after.len()), names::CLOSE);

        for (position, (before, ..)) in self.parts.iter_mut().enumerate() {
            if position > 0 && before.chars().all(is_of_name) {
                continue;
            }
            before.insert_str(before.trim_end_matches(is_of_name).len(), names::OPEN);
            if position > 0 {
                close(before);
            }
        }
        close(&mut self.end);
    }

    /// Returns its expressions, each with its own text.
    pub(crate) fn expressions(&self) -> impl Iterator<Item = (&Expr, &str)> {
        self.parts.iter().map(|(_, expression, source)| (expression, source.as_str()))
    }

    /// Returns whether it is one expression whose value keeps its type. YAML may add a line break to it.
    pub(crate) fn keeps_type(&self) -> bool {
        self.place == Place::Json && self.parts.len() == 1 && self.parts[0].0.is_empty() && self.end.trim().is_empty()
    }

    /// Returns it as if its author had written the values of some expressions. The other expressions stay.
    pub(crate) fn with_known(&self, is_known: impl Fn(&Expr) -> bool, scope: Scope<'_>) -> Result<Json, String> {
        let mut text = String::new();
        for (before, expression, source) in &self.parts {
            text += before;
            if !is_known(expression) {
                text.extend([OPEN, " ", source.as_str(), " }}"]);
                continue;
            }

            let value = expression.value(scope).map_err(|why| named(source, &why))?;
            if value.text().contains(OPEN) {
                return Err(named(source, "its value contains another expression; write that expression here instead"));
            }
            if text.len() + value.text().len() > RENDERED_BYTES_MAX {
                return Err(named(source, TOO_LONG));
            }
            if self.keeps_type() {
                return Ok(value);
            }
            text += &text_of(&value).map_err(|why| named(source, &why))?;
        }
        text += &self.end;
        Ok(text.into())
    }

    fn uses_item(&self) -> bool {
        let mut is_used = false;
        for (expression, _) in self.expressions() {
            expression
                .walk(&mut |inner| is_used |= matches!(inner, Expr::Name(name) if name == "item" || name == "index"));
        }
        is_used
    }

    /// Without a scope, each expression has a harmless value.
    pub(crate) fn render(&self, scope: Option<Scope<'_>>) -> Result<Json, String> {
        let mut text = String::new();
        for (before, expression, source) in &self.parts {
            let named = |why: String| named(source, &why);
            let value = scope.map_or_else(|| Ok("x".into()), |scope| expression.value(scope)).map_err(named)?;
            if text.len() + value.text().len() > RENDERED_BYTES_MAX {
                return Err(named(TOO_LONG.to_owned()));
            }
            if self.keeps_type() {
                return Ok(value);
            }
            // A list that is written in the step names a schema and a table. As text, it would name some other table.
            if self.place == Place::Table && (value.is_list() || value.is_map()) {
                return Err(named(
                    "a table's name must be text, such as sales.orders; use `| join('.')` for a list".to_owned(),
                ));
            }

            text += before;
            let value = text_of(&value).map_err(named)?;
            text += &match self.place {
                Place::Url if !has_host(&text) => value.into_owned(),
                // Entities mean nothing in a CDATA section. Only its end needs care, and is split across two sections.
                Place::Xml if text.rfind("<![CDATA[") > text.rfind("]]>") => value.replace("]]>", "]]]]><![CDATA[>"),
                place => escape(place, &value).map_err(named)?,
            };
        }
        text += &self.end;

        let path = if self.place == Place::Url { text.split('?').next().unwrap_or_default() } else { &text };
        if matches!(self.place, Place::Url | Place::Path)
            && path.split(['/', '\\']).any(|part| part == ".." || part == ".")
        {
            return Err(format!(
                "`{text:.200}` contains `..` or `.`, so the path could point outside the intended directory"
            ));
        }
        Ok(text.into())
    }
}

/// Returns a text with each expression replaced. `replace` gets the expression without its braces.
pub(crate) fn replace_expressions(text: &str, mut replace: impl FnMut(&str) -> String) -> String {
    let Ok(parsed) = Text::parse(text, Place::Text) else { return text.to_owned() };
    let parts = parsed.parts.iter().map(|(before, _, source)| format!("{before}{}", replace(source)));
    parts.collect::<String>() + &parsed.end
}

/// Returns whether the beginning of a URL reaches beyond its host.
pub(crate) fn has_host(start: &str) -> bool {
    start.split_once("://").is_some_and(|(_, rest)| rest.find(['/', '?']) > Some(0))
}

/// Calls `visit` for each expression in a value that can be parsed.
pub(crate) fn each_expression(value: &Json, visit: &mut dyn FnMut(&Expr)) {
    walk(value, &[], &mut |_, part| {
        if let Some(Ok(text)) = part.as_str().map(|string| Text::parse(&string, Place::Json)) {
            text.expressions().for_each(|(expression, _)| visit(expression));
        }
    });
}

/// Returns what the expressions in a value read, such as `params.region`.
pub(crate) fn paths_in(value: &Json) -> BTreeSet<Vec<String>> {
    let mut paths = BTreeSet::new();
    each_expression(value, &mut |expression| expression.walk(&mut |inner| paths.extend(inner.path())));

    // The walk also visits `params` for `params.region`.
    let is_whole = |path: &&Vec<String>| !paths.iter().any(|other| other.len() > path.len() && other.starts_with(path));
    paths.iter().filter(is_whole).cloned().collect()
}

fn escape(place: Place, value: &str) -> Result<String, String> {
    let refused = |why: &str| Err(format!("its value `{value:.200}` {why}"));
    match place {
        Place::Text | Place::Json | Place::Table => Ok(value.to_owned()),
        Place::Sql => names::check_part(value).map_or_else(refused, |()| Ok(value.to_owned())),
        Place::Xml => {
            let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&apos;")];
            Ok(entities.into_iter().fold(value.to_owned(), |text, (sign, entity)| text.replace(sign, entity)))
        }
        Place::Url | Place::Form => Ok(utf8_percent_encode(value, ENCODED).to_string()),
        Place::Path if value.is_empty() => {
            Err("its value is empty, so the path would point to the parent directory".to_owned())
        }
        Place::Path if value.starts_with(['/', '\\']) => refused("is an absolute path"),
        Place::Path if PLACEHOLDERS.iter().any(|one| value.contains(one)) => {
            refused("contains a placeholder that would be expanded during the copy")
        }
        Place::Path => Ok(value.to_owned()),
        Place::PathPattern => escape(Place::Pattern, &escape(Place::Path, value)?),
        Place::Pattern if value.contains('\\') => refused("contains a backslash"),
        Place::Pattern => {
            Ok(value.chars().map(|c| if "*?[]{},".contains(c) { format!("[{c}]") } else { c.into() }).collect())
        }
    }
}

/// Renders some strings, which share one limit.
pub(crate) fn render_all<'a>(
    texts: impl IntoIterator<Item = &'a Text>,
    scope: Option<Scope<'_>>,
) -> Result<Vec<Json>, String> {
    let mut values = Vec::new();
    let mut bytes = 0;
    for text in texts {
        let value = text.render(scope)?;
        bytes += value.text().len();
        if bytes > RENDERED_BYTES_MAX {
            return Err(TOO_LONG.to_owned());
        }
        values.push(value);
    }
    Ok(values)
}

impl Template {
    /// Parses the expressions in a value. `path` leads to it, and `place` returns the kind of the place with a path.
    pub(crate) fn parse(source: Json, path: &[&str], place: &dyn Fn(&[&str]) -> Place) -> Result<Self, String> {
        let mut texts = Vec::new();
        walk(&source, path, &mut |path, part| {
            let parsed = part.as_str().map(|string| Text::parse(&string, place(path)));
            texts.extend(parsed.map(|parsed| parsed.map(|text| (part.clone(), text))));
        });
        Ok(Self { source, texts: texts.into_iter().collect::<Result<_, _>>()? })
    }

    /// Parses a value in which each expression that is a whole string keeps its type.
    pub(crate) fn of_json(source: Json) -> Result<Self, String> {
        Self::parse(source, &[], &|_| Place::Json)
    }

    /// Returns its expressions.
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.texts.iter().flat_map(|(_, text)| text.expressions()).map(|(expression, _)| expression)
    }

    /// Returns its value. See [`Text::render`].
    pub(crate) fn render(&self, scope: Option<Scope<'_>>) -> Result<Json, String> {
        let values = render_all(self.texts.iter().map(|(_, text)| text), scope)?;
        let changes: Vec<_> = self.texts.iter().map(|(part, _)| part).zip(values).collect();
        Ok(self.source.replaced(&changes))
    }

    /// Renders all but the strings that depend on the item. Returns the JSON text around those, and those strings.
    pub(crate) fn render_around_item(&self, scope: Scope<'_>) -> Result<(Vec<String>, Vec<&Text>), String> {
        let texts = || self.texts.iter().map(|(_, text)| text);
        let mut values = render_all(texts().filter(|text| !text.uses_item()), Some(scope))?.into_iter();
        let around = self.source.text_around(self.texts.iter().map(|(part, _)| part));

        let mut pieces = Vec::new();
        let mut of_item = Vec::new();
        let mut piece = around[0].to_owned();
        for (text, after) in texts().zip(&around[1..]) {
            if text.uses_item() {
                pieces.push(std::mem::take(&mut piece));
                of_item.push(text);
            } else {
                piece += values.next().unwrap_or_default().text();
            }
            piece += after;
        }
        pieces.push(piece);
        Ok((pieces, of_item))
    }
}
