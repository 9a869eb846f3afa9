//! Guesses whether a line of a crontab has a password.

use crate::automation::project::crontab;
use relais_protocol::access::redaction::redacted;

/// How the names of variables, options and headers with a password end.
const ENDINGS: [&str; 9] = ["password", "passwd", "pass", "passphrase", "_pwd", "_pw", "secret", "token", "key"];
/// The programs that take a password after `-p`.
const WITH_SHORT_OPTION: [&str; 4] = ["mysql", "mariadb", "mongo", "sshpass"];

/// Returns whether a variable or an option seems to have a password.
pub(super) fn is_in_setting(name: &str, value: &str) -> bool {
    is_name(name) && is_literal(value) || is_in_url(value)
}

/// Returns whether a variable or an option is named like one for a password.
pub(super) fn is_name(name: &str) -> bool {
    let name = name.to_lowercase();
    ENDINGS.iter().any(|ending| name.ends_with(ending)) && !name.starts_with("--no-")
}

pub(super) fn is_in_line(line: &str) -> bool {
    if crontab::variable(line).is_some_and(|(name, value)| is_in_setting(name, value)) || is_in_url(line) {
        return true;
    }

    let unquoted = line.replace(['"', '\''], "");
    let words: Vec<&str> = unquoted.split([' ', '\t', '?', '&', ';']).filter(|word| !word.is_empty()).collect();
    let mut takes_short_option = false;
    for (at, word) in words.iter().copied().enumerate() {
        let next = words.get(at + 1).copied().unwrap_or_default();
        takes_short_option |= WITH_SHORT_OPTION.iter().any(|program| word.contains(program));

        let is_password = match word {
            "Bearer" => is_literal(next),
            "Authorization:" => words.get(at + 2).is_some_and(|value| is_literal(value)),
            "-u" | "--user" => next.split_once(':').is_some_and(|(_, password)| is_literal(password)),
            "-p" => takes_short_option && is_literal(next),
            _ if word.starts_with("-p") => takes_short_option && is_literal(&word[2..]),
            _ => match word.split_once('=') {
                Some((name, value)) => is_in_setting(name, value),
                None => {
                    (word.starts_with("--") || word.ends_with(':')) && is_in_setting(word.trim_end_matches(':'), next)
                }
            },
        };
        if is_password {
            return true;
        }
    }
    false
}

/// A variable, a command or a path only says where the password is.
fn is_literal(value: &str) -> bool {
    !value.is_empty() && !value.starts_with(['$', '`', '/', '~', '-'])
}

fn is_in_url(text: &str) -> bool {
    let json = serde_json::json!([text]).to_string();
    redacted(&json) != json.as_str() || text.contains("hooks.slack.com/services/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_spellings_are_found() {
        for line in [
            "DB_PASSWORD = 'a b'",
            "@daily PGPASSWORD=abc pg_dump",
            "@daily mysqldump -uroot -p'abc' shop",
            "@daily sync --token abc",
            "@daily curl -u me:abc x",
            "@daily curl -H 'X-Api-Key: abc' x",
            "@daily curl 'x?a=1&token=abc'",
            "# @daily psql postgres://me:abc@db/shop",
        ] {
            assert!(is_in_line(line), "{line}");
        }
        for line in ["@daily mkdir -p out", "@daily mysql -p$PW", "SSH_KEY=/etc/key", "# renews the token daily"] {
            assert!(!is_in_line(line), "{line}");
        }
    }
}
