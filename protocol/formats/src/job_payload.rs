//! The readers that commands, requests and noops share. Their errors point into the job, as in `/payload/command/0`.

use crate::written::{Input, Parsed, Record};
use relais_protocol::json_text::Json;

const MISPLACED_SECRET: &str = "must be a string. Secrets can be used in `env`, `headers`, `stdin` and `url`, written as \
    {\"secret\": \"name\"} with the optional fields `prefix` and `file`";

/// Finds the fields of a payload, and rejects unknown ones.
pub(crate) fn fields_of<R: Record>(payload: Json) -> Parsed<R> {
    let input = Input::under("/payload", payload);
    let known = R::names();
    if !input.json().is_map() {
        return Err(input.invalid(format!("must be an object with {}", known.join(", "))));
    }
    match input.unknown_member(&known) {
        Some(unknown) => {
            Err(unknown.invalid(format!("is not a field of this job kind; the valid fields are {}", known.join(", "))))
        }
        None => Ok(R::at(input)),
    }
}

/// Reads a string that the operating system can take.
pub(crate) fn string(input: &Input) -> Parsed<String> {
    let json = input.json();
    let why = match json.as_str() {
        Some(text) if text.contains('\0') => "must not contain a NUL character".to_owned(),
        Some(text) => return Ok(text.into_owned()),
        None if json.as_number().is_some() || json.as_bool().is_some() => {
            format!("must be a string; write it in quotes: \"{json}\"")
        }
        None if json.member("secret").is_some() => MISPLACED_SECRET.to_owned(),
        None => "must be a string".to_owned(),
    };
    Err(input.invalid(why))
}

/// Reads a map of such strings, and passes each entry through `read`.
pub(crate) fn string_map<T>(input: &Input, read: impl Fn(&Input, String) -> Parsed<T>) -> Parsed<Vec<T>> {
    if !input.json().is_map() {
        return Err(input.invalid("must be an object whose values are strings"));
    }
    input.members().map(|entry| read(&entry, string(&entry)?)).collect()
}
