//! Keeps the digits of whole numbers that don't fit into 64 bits. Parsing would round them, and most of them are ids.

use relais_spec::json::Json;

/// Parses the result of a job. Such numbers become strings, and maps keep the order of their keys.
pub(crate) fn parse_result(text: &str) -> serde_json::Result<Json> {
    let mut quoted = String::new();
    let mut copied = 0;
    let mut at = 0;
    while at < text.len() {
        let end = at + token_length(&text.as_bytes()[at..]);
        if let Some(token) = text.get(at..end)
            && is_long(token)
        {
            quoted.extend([&text[copied..at], "\"", token, "\""]);
            copied = end;
        }
        at = end;
    }

    if quoted.is_empty() {
        return Json::parse_in_order(text);
    }
    quoted.push_str(&text[copied..]);
    Json::parse_in_order(&quoted)
}

/// Returns the length of the string or number at the start, or else 1.
fn token_length(bytes: &[u8]) -> usize {
    if bytes[0] != b'"' {
        return bytes
            .iter()
            .take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E'))
            .count()
            .max(1);
    }

    let mut at = 1;
    while at < bytes.len() && bytes[at] != b'"' {
        at += if bytes[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}

fn is_long(token: &str) -> bool {
    let is_whole = token.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    is_whole && token.parse::<i64>().is_err() && token.parse::<u64>().is_err()
}

#[cfg(test)]
mod tests {
    use super::parse_result;

    #[test]
    fn only_numbers_that_would_lose_digits_become_strings() {
        let long = parse_result("[18446744073709551616,-9223372036854775809]").unwrap();
        assert_eq!(long.text(), r#"["18446744073709551616","-9223372036854775809"]"#);

        let others = r#"[18446744073709551615,-1,0.5,true,"é\" 99999999999999999999999"]"#;
        assert_eq!(parse_result(others).unwrap().text(), others);
    }
}
