//! Comma-separated values (RFC 4180).

/// Characters with which a spreadsheet begins a formula.
const FORMULA_STARTS: [char; 6] = ['=', '+', '-', '@', '\t', '\r'];

/// Returns a line without its end. Values of users must not run as formulas, so those that look like one get an
/// apostrophe in front.
pub(crate) fn line<T: AsRef<str>>(values: impl IntoIterator<Item = T>) -> String {
    let values: Vec<String> = values.into_iter().map(|value| field(value.as_ref())).collect();
    values.join(",")
}

fn field(text: &str) -> String {
    let text = if text.starts_with(FORMULA_STARTS) { format!("'{text}") } else { text.to_owned() };
    if text.contains(['"', ',', '\n', '\r']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

#[cfg(test)]
mod tests {
    use super::line;

    #[test]
    fn values_are_quoted_and_never_formulas() {
        let values = ["a b", "a,b", "say \"hi\"", "two\nlines", "=1+1", "-2", "@x", "+3,4", "", "a=b"];
        let expected = r#"a b,"a,b","say ""hi""","two
lines",'=1+1,'-2,'@x,"'+3,4",,a=b"#;
        assert_eq!(line(values), expected);
    }
}
