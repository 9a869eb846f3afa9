//! Paths, URLs and the placeholders in them.

use jiff::tz::AmbiguousOffset;
use relais_protocol::time::UnixMs;

/// Checks that a relative path stays below its folder and is safe to print.
///
/// # Errors
/// Returns what is wrong with it, as the rest of a sentence that begins with "the name".
pub fn check_name(name: &str) -> Result<(), &'static str> {
    // A backslash separates folders on Windows servers and in Azure.
    if name.split('/').any(|part| part.is_empty() || part == ".") || name.split(['/', '\\']).any(|part| part == "..") {
        Err("contains an empty, `.` or `..` component")
    } else if name.contains(char::is_control) {
        Err("contains a control character")
    } else if name.contains(char::REPLACEMENT_CHARACTER) {
        Err("is not valid UTF-8")
    } else if name.len() > 4_000 {
        Err("is longer than 4000 bytes")
    } else {
        Ok(())
    }
}

/// Replaces `{date}`, `{year}`, `{month}`, `{day}` and `{time}` with what the clocks of `zone` show at `time`. When they show
/// an hour for the second time, `{time}` ends with their offset, so that two runs never share a name.
pub(crate) fn expand(path: &str, time: UnixMs, zone: &str) -> String {
    let local = time.in_zone(zone);
    let readings = local.time_zone().to_ambiguous_timestamp(local.datetime()).offset();
    let is_repeated = matches!(readings, AmbiguousOffset::Fold { after, .. } if after == local.offset());
    let clock = if is_repeated { "%H%M%S%z" } else { "%H%M%S" };
    [("{date}", "%F"), ("{year}", "%Y"), ("{month}", "%m"), ("{day}", "%d"), ("{time}", clock)]
        .into_iter()
        .fold(path.to_owned(), |path, (name, format)| path.replace(name, &local.strftime(format).to_string()))
}

/// Parses a path below a root. It drops a slash at the start, and keeps one at the end.
pub(crate) fn relative(text: &str) -> Result<String, String> {
    let path = text.strip_prefix('/').unwrap_or(text);
    if !path.is_empty() {
        check_name(path.strip_suffix('/').unwrap_or(path))
            .map_err(|problem| format!("the path {problem}; use a path like dir/file"))?;
    }
    Ok(path.to_owned())
}

pub(crate) fn absolute(text: &str) -> Result<String, String> {
    if !text.starts_with('/') {
        return Err("the path must be absolute (start with /)".to_owned());
    }
    Ok(format!("/{}", relative(text)?))
}

pub(crate) fn url(text: &str) -> Result<String, String> {
    if text.starts_with("abfss://") || text.starts_with("abfs://") {
        let advice = "for abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PATH, use an azure connection with `account`, \
            `container` and `path`";
        return Err(format!("this is not an HTTP URL; {advice}"));
    }
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or_default();
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if host.contains('@') {
        return Err(
            "the URL contains credentials; store them in a secret, and refer to it from a connection".to_owned()
        );
    }
    let is_host = !host.is_empty() && host.chars().all(|c| c.is_alphanumeric() || "-._:[]".contains(c));
    if !is_host || text.contains(char::is_control) {
        return Err("this is not an HTTP URL; use a URL like https://example.org/path".to_owned());
    }
    Ok(text.to_owned())
}

/// Where service principals log in, except in national clouds.
pub(crate) const ENTRA_ENDPOINT: &str = "https://login.microsoftonline.com";

pub(crate) fn token_url(login_endpoint: &str, tenant_id: &str) -> String {
    format!("{login_endpoint}/{tenant_id}/oauth2/v2.0/token")
}

/// Parses a URL that paths are appended to. It drops a slash at the end.
pub(crate) fn endpoint(text: &str) -> Result<String, String> {
    if text.contains(['?', '#']) {
        return Err(
            "an endpoint can't contain a query or fragment; remove the `?` or `#` and everything after it".to_owned()
        );
    }
    url(text.trim_end_matches('/'))
}
