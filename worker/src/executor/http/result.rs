//! Makes the body of an answer the result of its job.

use relais_formats::ResultForm;
use relais_protocol::jobs::lease::RESULT_BYTES_MAX;
use relais_protocol::text::{charset_of, decode_with_charset};
use reqwest::Method;
use serde_json::Value;

/// Says how to get an answer that can't be a result. A copy can only send GET.
pub(super) fn advice(method: &Method) -> &'static str {
    if *method == Method::GET {
        "see the job's output, or fetch the data with `copy`"
    } else {
        "check the job's output before you repeat the request"
    }
}

/// Returns whether a `Content-Encoding` names a compression. Some servers put a character set there.
pub(super) fn is_compression(encoding: &str) -> bool {
    const KNOWN: [&str; 6] = ["gzip", "x-gzip", "deflate", "br", "zstd", "compress"];
    encoding.to_ascii_lowercase().split(',').any(|name| KNOWN.contains(&name.trim()))
}

/// Returns the result as JSON text, or the rest of a sentence that begins with "its answer".
pub(super) fn of(body: &[u8], form: ResultForm, content_type: &str) -> Result<String, String> {
    const TOO_LONG: &str = "is larger than the 64 KiB limit for a result";
    if body.len() > RESULT_BYTES_MAX {
        return Err(TOO_LONG.to_owned());
    }
    let decoded = decode_with_charset(body, charset_of(content_type));
    let text = &*decoded.map_err(|error| format!("is not valid text ({})", error.cause()))?;

    let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let claims_json = media_type.ends_with("/json") || media_type.ends_with("+json");
    let is_json = serde_json::from_str::<Value>(text).is_ok();
    let wants_json = match form {
        ResultForm::Json => true,
        ResultForm::Text => false,
        ResultForm::Detected if text.trim().is_empty() => return Ok("null".to_owned()),
        // Many servers don't name the type. But a text such as `1.10` must not become a number.
        ResultForm::Detected => claims_json || is_json && text.trim_start().starts_with(['{', '[']),
    };
    if wants_json && !is_json {
        return Err("is not JSON; set `result: text` to accept plain text".to_owned());
    }

    // A parsed number could lose digits. Outside of strings, a line break means nothing in JSON.
    let result = if wants_json { text.trim().replace(['\n', '\r'], "") } else { Value::from(text).to_string() };
    if result.len() > RESULT_BYTES_MAX { Err(TOO_LONG.to_owned()) } else { Ok(result) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ResultForm::{Detected, Json, Text};

    #[test]
    fn a_response_is_read_in_its_charset() {
        assert_eq!(of(b"f\xFCr", Text, "text/plain; charset=ISO-8859-1").unwrap(), r#""für""#);
        assert_eq!(of(b"\xFF\xFE[\0]\0", Detected, "").unwrap(), "[]");
        assert!(of(b"f\xFCr", Text, "text/plain").unwrap_err().contains("0xFC at column 2"));
    }

    #[test]
    fn an_answer_is_json_or_text_and_is_never_cut() {
        let long = "\"".repeat(RESULT_BYTES_MAX - 10);
        for (body, form, content_type, expected) in [
            ("[123456789012345678901234]\n", Detected, "", Some("[123456789012345678901234]")),
            ("1.10", Detected, "text/plain", Some(r#""1.10""#)),
            ("7", Detected, "application/json; charset=utf-8", Some("7")),
            ("", Detected, "application/json", Some("null")),
            ("{}", Text, "application/json", Some(r#""{}""#)),
            ("{\"a\":", Detected, "application/json", None),
            ("<html>", Json, "text/html", None),
            (long.as_str(), Text, "", None),
        ] {
            assert_eq!(of(body.as_bytes(), form, content_type).ok().as_deref(), expected, "{body:.40}");
        }
    }
}
