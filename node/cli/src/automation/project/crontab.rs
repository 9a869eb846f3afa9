//! Reads a crontab as Debian's cron does.

use std::collections::BTreeMap;

const NICKNAMES: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];
const BLANKS: [char; 2] = [' ', '\t'];
/// Each entry gets a copy of the variables before it. All those copies may have so many bytes.
const COPIED_BYTES_MAX: usize = 4 << 20;
/// Each variable counts as this many bytes more than its text.
const VARIABLE_BYTES: usize = 32;

/// A line with a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// Its number in the file.
    pub(super) line: usize,
    /// `None` for `@reboot`.
    pub(super) cron: Option<String>,
    pub(super) user: Option<String>,
    pub(super) command: String,
    pub(super) input: String,
    /// The variables that the lines before it have set.
    pub(super) variables: BTreeMap<String, String>,
}

/// Returns the entries. With `has_users`, each has the name of a user before its command.
///
/// # Errors
/// The number of a wrong line, and what is wrong.
pub(super) fn read(text: &str, has_users: bool) -> Result<Vec<Entry>, (usize, String)> {
    let mut entries = Vec::new();
    let mut variables = BTreeMap::<String, String>::new();
    let mut copied_bytes = 0;
    for (line, text) in (1..).zip(text.lines().map(|line| line.trim_start_matches(BLANKS))) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        if let Some((name, value)) = variable(text) {
            variables.insert(name.to_owned(), value.to_owned());
            continue;
        }
        let mut rest = text;
        let mut word = || {
            let (word, after) = rest
                .split_once(BLANKS)
                .ok_or((line, "expected a variable, or five time fields followed by a command".to_owned()))?;
            rest = after.trim_start_matches(BLANKS);
            Ok::<_, (usize, String)>(word)
        };
        let cron = match word()? {
            "@reboot" => None,
            name if name.starts_with('@') => {
                let known = NICKNAMES.iter().find(|(known, _)| *known == name);
                Some(known.ok_or((line, format!("`{name}` is not a valid cron schedule")))?.1.to_owned())
            }
            minute => Some([minute, word()?, word()?, word()?, word()?].join(" ")),
        };
        let user = has_users.then(|| word().map(str::to_owned)).transpose()?;
        let (command, input) = split_input(rest);
        if command.trim().is_empty() {
            return Err((line, "the command is missing".to_owned()));
        }

        copied_bytes += variables.iter().map(|(name, value)| VARIABLE_BYTES + name.len() + value.len()).sum::<usize>();
        if copied_bytes > COPIED_BYTES_MAX {
            let why = "the crontab's variables are copied into every entry that follows them, and these copies exceed 4 MiB in \
                 total; split the crontab";
            return Err((line, why.to_owned()));
        }
        entries.push(Entry { line, cron, user, command, input, variables: variables.clone() });
    }
    Ok(entries)
}

/// Reads `NAME = value`. Quotes keep the blanks before the value, but not those after it. Nothing in it is expanded.
pub(super) fn variable(line: &str) -> Option<(&str, &str)> {
    fn unquoted(text: &str) -> &str {
        let text = text.trim_matches(BLANKS);
        ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
    }
    let (name, value) = line.split_once('=')?;
    Some((unquoted(name), unquoted(value).trim_end_matches(BLANKS)))
        .filter(|(name, _)| !name.is_empty() && !name.contains(BLANKS))
}

/// The first `%` begins the input, and each further one is a line break. A backslash before it makes it plain text.
fn split_input(text: &str) -> (String, String) {
    let (mut command, mut input, mut chars) = (String::new(), String::new(), text.chars().peekable());
    while let Some(c) = chars.next().filter(|c| *c != '%') {
        command.push(chars.next_if(|next| c == '\\' && ['%', '\\'].contains(next)).unwrap_or(c));
    }
    while let Some(c) = chars.next() {
        let escaped = chars.next_if(|next| (c, *next) == ('\\', '%'));
        input.push(escaped.unwrap_or(if c == '%' { '\n' } else { c }));
    }
    if !input.is_empty() && !input.ends_with('\n') {
        input.push('\n');
    }
    (command, input)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_the_variables_before_them_and_their_input() {
        let text = "# x\nA = \" b \"\n@daily  root date +\\%F%one%two \\% \\n\nA=$HOME\n*/5 1\t* * mon me X=1 y\n@reboot root z\n";
        let entries = read(text, true).expect("a crontab");
        let parts = |at: usize| {
            (entries[at].cron.as_deref(), &*entries[at].command, &*entries[at].input, &*entries[at].variables["A"])
        };
        assert_eq!(parts(0), (Some("0 0 * * *"), "date +%F", "one\ntwo % \\n\n", " b"));
        assert_eq!(parts(1), (Some("*/5 1 * * mon"), "X=1 y", "", "$HOME"));
        assert_eq!((parts(2).0, entries[1].user.as_deref(), entries[2].line), (None, Some("me"), 6));
    }

    #[test]
    fn long_variables_are_not_copied_without_end() {
        let text = format!("A={}\n{}", "x".repeat(100_000), "@daily y\n".repeat(100));
        assert!(read(&text, false).expect_err("too long").1.contains("split"));
    }

    #[test]
    fn a_wrong_line_is_named() {
        for text in ["\n* * * * *", "\n@often x", "\n* * * * * %input"] {
            assert_eq!(read(text, false).expect_err(text).0, 2);
        }
    }
}
