//! Puts the values of `vars` into a new definition. All other checks, and the stored text, see the result.

use super::fields::{ERRORS_MAX, member_pointer};
use crate::definition::description::WORKFLOW;
use crate::definition::vars::{Filler, VARS};
use crate::expression::template::{self, OPEN};
use crate::names::Ordered;
use relais_spec::description::Type;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::{self, Json};
use relais_spec::{Cause, SpecError};
use serde_json::value::{RawValue, to_raw_value};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The strings with variables may grow to so many bytes. No definition is longer.
const FILLED_BYTES_MAX: usize = 2 << 20;

/// Returns the text of a definition with the values in it.
pub(super) fn fill(text: &[u8]) -> Result<Cow<'_, [u8]>, SpecError> {
    if !str::from_utf8(text).is_ok_and(|text| text.contains(VARS)) {
        return Ok(text.into());
    }
    // The next check says what is wrong with a text of another shape.
    let Ok(mut fields) = json::read::<BTreeMap<String, Box<RawValue>>>(text) else { return Ok(text.into()) };
    let vars = fields.get(VARS).and_then(|raw| Json::parse(raw.get()).ok()).unwrap_or_default();
    if !vars.is_map() && !vars.is_null() {
        return Err(SpecError::field(Cause::Invalid, "/vars", "must be a map from names to values"));
    }

    let mut pass = Pass { has_vars: vars.is_map(), filler: Filler::new(vars), bytes: 0, errors: Vec::new() };
    for (field, raw) in fields.iter_mut().filter(|(_, raw)| raw.get().contains(OPEN)) {
        if let Ok(filled) = pass.field(field, raw.get()) {
            *raw = filled;
        }
    }
    if !pass.errors.is_empty() {
        return Err(SpecError::Fields(Cause::Invalid, pass.errors));
    }
    Ok(serde_json::to_vec(&fields).unwrap_or_default().into())
}

/// One pass through a definition.
struct Pass {
    filler: Filler,
    has_vars: bool,
    bytes: usize,
    errors: FieldErrors,
}

impl Pass {
    fn field(&mut self, field: &str, text: &str) -> serde_json::Result<Box<RawValue>> {
        if !["steps", "params"].contains(&field) {
            return to_raw_value(&self.value(&Json::parse(text)?, &[field]));
        }

        let mut members: Ordered = serde_json::from_str(text)?;
        for (name, member) in &mut members.0 {
            *member = self.value(member, &[field, name.as_str()]);
        }
        to_raw_value(&members)
    }

    fn value(&mut self, value: &Json, path: &[&str]) -> Json {
        let mut changes = Vec::new();
        template::walk(value, path, &mut |path, part| {
            let Some(string) = part.as_str() else { return };
            if self.errors.len() >= ERRORS_MAX || self.bytes > FILLED_BYTES_MAX {
                return;
            }
            match self.string(&string, path) {
                Ok(filled) => changes.extend(filled.map(|filled| (part.clone(), filled))),
                Err(why) => {
                    let pointer = path.iter().fold(String::new(), |parent, name| member_pointer(&parent, name));
                    push(&mut self.errors, &pointer, &why);
                }
            }
        });
        value.replaced(&changes.iter().map(|(old, new)| (old, new.clone())).collect::<Vec<_>>())
    }

    fn string(&mut self, string: &str, path: &[&str]) -> Result<Option<Json>, String> {
        let in_step: &[&str] = match path {
            [VARS, ..] => {
                return Err(
                    "a variable can't contain an expression; put the expression directly in the field that needs it"
                        .to_owned(),
                );
            }
            // Here, `${{` is plain text in a definition without variables.
            ["params" | "description", ..]
            | ["steps", _, "description"]
            | ["on", "schedule" | "files", "params", ..]
                if !self.has_vars =>
            {
                return Ok(None);
            }
            ["steps", _, rest @ ..] | ["defaults", rest @ ..] => rest,
            _ => &[],
        };
        match in_step {
            // A file is sent as it is, and a later check refuses each expression in a script.
            ["files", ..] | ["run"] => return Ok(None),
            ["sql" | "copy", .., "query"] if !self.filler.values_in(string).iter().all(is_plain_name) => {
                return Err(
                    "in SQL, a variable can only be an identifier, such as a schema name; bind other values with `params`"
                        .to_owned(),
                );
            }
            _ => {}
        }

        let Some(value) = self.filler.fill(string)? else { return Ok(None) };
        self.bytes += value.text().len();
        if self.bytes > FILLED_BYTES_MAX {
            return Err(
                "the workflow exceeds 2 MiB after its variables are expanded; move data into separate files".to_owned()
            );
        }
        let is_text = WORKFLOW.at(path).is_some_and(|wanted| becomes_text(&value, wanted));
        Ok(Some(if is_text { value.text().into() } else { value }))
    }
}

fn is_plain_name(value: &Json) -> bool {
    let text = value.as_str().unwrap_or(value.text().into());
    !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "_.".contains(c))
}

/// Returns whether a place of this type takes a value only as its JSON text.
fn becomes_text(value: &Json, wanted: &Type) -> bool {
    let is_taken = if value.is_list() {
        wanted.item().is_some()
    } else if value.is_map() {
        // Where a secret can stand, any other map is data for a program.
        value.member("secret").is_some() || wanted.takes_map() && wanted.field("secret").is_none()
    } else {
        value.is_string() || value.is_null()
    };
    wanted.spelling().is_some() && !is_taken
}
