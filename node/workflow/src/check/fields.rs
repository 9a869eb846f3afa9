//! Checks of names and fields that several parts of a definition need.

use super::other_tools::unknown_field;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::{Json, escaped};

/// The search for mistakes in one part of a definition ends after so many, because each takes memory.
pub(super) const ERRORS_MAX: usize = 200;

/// Checks the name of a parameter.
pub(super) fn check_name(name: &str, pointer: &str, errors: &mut FieldErrors) {
    if !is_name(name, "_") {
        push(errors, pointer, "a name must start with a letter and contain 1 to 64 characters from a-z 0-9 _");
    }
}

pub(super) fn check_step_name(name: &str, pointer: &str, errors: &mut FieldErrors) {
    if !is_name(name, "_-") {
        push(errors, pointer, "a name must start with a letter and contain 1 to 64 characters from a-z 0-9 _ -");
    }
}

fn is_name(name: &str, separators: &str) -> bool {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || separators.contains(c);
    name.starts_with(|c: char| c.is_ascii_lowercase()) && name.len() <= 64 && name.chars().all(fits)
}

/// Returns the pointer of a member. A very long name is cut off.
pub(super) fn member_pointer(parent: &str, name: &str) -> String {
    format!("{parent}/{}", escaped(&format!("{name:.300}")))
}

/// Refuses anything but null, or a map with known fields.
pub(super) fn check_fields(value: &Json, pointer: &str, known: &[&str], errors: &mut FieldErrors) {
    if !value.is_map() && !value.is_null() {
        push(errors, pointer, "must be a map");
    }
    for (name, _) in value.members().filter(|(name, _)| !known.contains(&&**name)).take(ERRORS_MAX) {
        push(errors, &member_pointer(pointer, &name), &unknown_field(&name, known));
    }
}

/// Returns the members of a map that are among `wanted`, and are not null.
pub(super) fn only(value: &Json, wanted: &[&str]) -> Json {
    Json::map(wanted.iter().filter_map(|name| Some((*name, value.given(name)?))))
}
