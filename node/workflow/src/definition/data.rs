//! The fields `keep` and `keep_in`, by which steps pass files on.

use relais_formats::KeepPattern;
use relais_protocol::workflows::artifacts::KeepIn;
use relais_spec::json::Json;

/// Returns what is wrong with a pattern in `keep`.
pub(crate) fn pattern_error(path: &str) -> Option<&'static str> {
    (path.contains('*') && !KeepPattern::new(path).is_pattern())
        .then_some("is not a valid pattern; use one like out/*.csv or **/*.csv")
}

/// Reads the field `keep_in`.
pub(crate) fn keep_in(written: &Json) -> Result<Option<KeepIn>, String> {
    if written.is_null() {
        return Ok(None);
    }
    if let Some(text) = written.as_str() {
        return KeepIn::parse(&text).map(Some);
    }
    if written.members().any(|(name, value)| !["connection", "path"].contains(&&*name) || !value.is_string()) {
        return Err("accepts only `connection` and `path`, both strings".to_owned());
    }

    let parts = ["connection", "path"].map(|name| written.get(name).as_str().unwrap_or_default().into_owned());
    KeepIn::parse(&parts.join(":")).map(Some)
}
