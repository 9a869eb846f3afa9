//! Reads the durations in request bodies.

use crate::http::problem::Problem;
use relais_protocol::time::{duration_text, parse_duration_ms};
use relais_spec::fields::{FieldErrors, push};

const DELAY_MS_MAX: u64 = 366 * 86_400_000;

pub(super) fn duration(
    text: Option<&str>,
    pointer: &str,
    default: u64,
    minimum: u64,
    maximum: u64,
    errors: &mut FieldErrors,
) -> u64 {
    let Some(text) = text else { return default };
    match parse_duration_ms(text) {
        Ok(ms) if (minimum..=maximum).contains(&ms) => ms,
        Ok(_) => {
            let range = if minimum == 0 { "at most".to_owned() } else { format!("from {} to", duration_text(minimum)) };
            push(errors, pointer, &format!("is `{text}`, but must be {range} {}", duration_text(maximum)));
            default
        }
        Err(why) => {
            push(errors, pointer, &why);
            default
        }
    }
}

pub(super) fn delay_ms(text: &str, pointer: &str) -> Result<u64, Problem> {
    let mut errors = Vec::new();
    let ms = duration(Some(text), pointer, 0, 0, DELAY_MS_MAX, &mut errors);
    if errors.is_empty() { Ok(ms) } else { Err(Problem::invalid_fields(errors)) }
}
