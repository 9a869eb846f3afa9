//! Checks of single fields, for the validation of request bodies.

use crate::error::FieldError;
use crate::json::escaped;
use relais_protocol::jobs::spec::{LABELS_MAX, Labels};

/// The errors that the validation of a body has found so far.
pub type FieldErrors = Vec<FieldError>;

/// Adds an error for the field at `pointer`.
pub fn push(errors: &mut FieldErrors, pointer: &str, detail: &str) {
    errors.push(FieldError { pointer: pointer.to_owned(), detail: detail.to_owned() });
}

/// Returns an optional integer or its default. Adds an error if it is not between `minimum` and `most`.
pub fn bounded(
    number: Option<i64>,
    pointer: &str,
    minimum: i64,
    maximum: i64,
    default: i64,
    errors: &mut FieldErrors,
) -> i64 {
    let number = number.unwrap_or(default);
    if !(minimum..=maximum).contains(&number) {
        push(errors, pointer, &format!("is {number}, but must be an integer from {minimum} to {maximum}"));
    }
    number.clamp(minimum, maximum)
}

/// Returns the value whose name is `text`, or the default if there is no text. Adds an error if no name matches.
pub fn one_of<T: Copy + Default>(
    text: Option<&str>,
    pointer: &str,
    known: &[(&str, T)],
    errors: &mut FieldErrors,
) -> T {
    let Some(text) = text else { return T::default() };
    if let Some((_, value)) = known.iter().find(|(name, _)| *name == text) {
        return *value;
    }
    let names: Vec<String> = known.iter().map(|(name, _)| format!("`{name}`")).collect();
    push(errors, pointer, &format!("must be {}", names.join(" or ")));
    T::default()
}

/// The maximum length of a label's key and of its value, in characters.
const LABEL_CHARS_MAX: usize = 200;

/// Checks labels.
pub fn labels(labels: Option<Labels>, pointer: &str, errors: &mut FieldErrors) -> Labels {
    let labels = labels.unwrap_or_default();
    if labels.len() > LABELS_MAX {
        push(errors, pointer, "has more than 16 labels");
    }
    for (key, value) in labels.iter().take(LABELS_MAX) {
        let fits = |text: &str| text.chars().count() <= LABEL_CHARS_MAX && !text.chars().any(char::is_control);
        if key.is_empty() || key.contains([':', '=']) || !fits(key) {
            let detail =
                "a label key must be 1 to 200 characters long and can't contain `:`, `=` or control characters";
            push(errors, &format!("{pointer}/{}", escaped(key)), detail);
        } else if !fits(value) {
            let detail = "a label value must be at most 200 characters long and can't contain control characters";
            push(errors, &format!("{pointer}/{}", escaped(key)), detail);
        }
    }
    labels
}
