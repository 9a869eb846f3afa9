//! Writes out the short forms of a step's fields. The stored text only has the long forms, which every version can read.

use relais_spec::json::Json;

/// Returns the fields of a step, or the defaults, in their long forms.
pub(super) fn expanded(fields: &Json) -> Json {
    let changes: Vec<_> =
        fields.members().filter_map(|(name, value)| Some((value.clone(), long_form(&name, value)?))).collect();
    fields.replaced(&changes.iter().map(|(short, long)| (short, long.clone())).collect::<Vec<_>>())
}

fn long_form(field: &str, value: Json) -> Option<Json> {
    match field {
        // Like `--retries`, the number doesn't count the first attempt.
        "retry" => {
            let retries = i64::try_from(value.as_u64()?).ok()?;
            Some(Json::map([("max_attempts", retries.saturating_add(1).into())]))
        }
        "approval" if value.is_string() => Some(Json::map([("text", value)])),
        "http" if value.is_string() => Some(Json::map([("url", value)])),
        "keep" if value.is_string() => Some(Json::list([value])),
        _ => None,
    }
}
