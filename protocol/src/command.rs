//! The command of a job as text, for searches.

use serde::Deserialize;

/// The payload fields that say what a job does.
#[derive(Deserialize)]
struct Fields {
    #[serde(default)]
    command: Vec<String>,
    #[serde(default)]
    url: String,
}

/// Returns the words of an `exec` job's command, separated by spaces, or the URL of an `http` job. Returns an empty
/// string for other kinds.
#[must_use]
pub fn text(kind: &str, payload: &str) -> String {
    if !matches!(kind, "exec" | "http") {
        return String::new();
    }
    let Ok(Fields { command, url }) = serde_json::from_str(payload) else { return String::new() };
    if kind == "exec" { command.join(" ") } else { url }
}

#[cfg(test)]
mod tests {
    use super::text;

    #[test]
    fn the_text_has_the_words_of_the_command_or_the_url() {
        let payload = r#"{"env":{"A":"secret"},"command":["sh","-c","echo \"h\u00e9\""]}"#;
        assert_eq!(text("exec", payload), "sh -c echo \"h\u{e9}\"");
        assert_eq!(text("http", r#"{"url":"http://x/y","headers":{"a":"secret"}}"#), "http://x/y");
        assert_eq!(text("greet", r#"{"command":["ls"]}"#), "");
        assert_eq!(text("exec", r#"{"command":7}"#), "");
    }
}
