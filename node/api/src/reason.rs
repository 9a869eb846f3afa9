//! Shows a reason's code and details next to its sentence, so that clients don't have to search the sentence.

use relais_protocol::reason::Coded;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The values that a reason mentions, by name.
pub type Details = BTreeMap<String, String>;

/// Returns no code for a message that came from elsewhere, such as a command's error.
#[must_use]
pub fn code_and_details(reason: Option<Cow<'_, Coded>>) -> (Option<&'static str>, Details) {
    let Some(coded) = reason else { return (None, Details::new()) };
    let details = coded.details.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    (Some(coded.code.as_str()), details.collect())
}
