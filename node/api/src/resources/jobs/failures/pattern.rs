//! Takes the ids and numbers out of a text, so that errors with the same cause become equal.

/// A short number after one of these words names the cause, as in `exit code 2` or `status 503`.
const CODE_WORDS: [&str; 5] = ["code", "errno", "http", "signal", "status"];
const CODE_DIGITS_MAX: usize = 3;
/// From this length on, a word of hex digits is an id even if all of them happen to be letters.
const HEX_ID_CHARS_MIN: usize = 6;
/// These hold the parts of UUIDs, decimal numbers and addresses together.
const JOINERS: [char; 5] = ['-', '_', '.', '@', '+'];

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || JOINERS.contains(&character)
}

fn varies(word: &str, previous: &str) -> bool {
    let follows_code_word = CODE_WORDS.iter().any(|known| known.eq_ignore_ascii_case(previous));
    let is_code = follows_code_word && word.trim_end_matches('.').len() <= CODE_DIGITS_MAX;
    // As in `psycopg2.OperationalError`.
    let is_error_type = word.ends_with("Error") || word.ends_with("Exception");
    if is_code || is_error_type {
        return false;
    }

    let is_hex_id = word.len() >= HEX_ID_CHARS_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex_id || word.contains('@') || word.bytes().any(|byte| byte.is_ascii_digit())
}

/// Returns the words of a text, with one `#` for each row of ids and numbers.
pub(super) fn pattern_of(text: &str) -> String {
    let mut words = Vec::new();
    let mut previous = "";
    for word in text.split(|character| !is_in_word(character)).filter(|word| !word.is_empty()) {
        if !varies(word, previous) {
            words.push(word);
        } else if words.last() != Some(&"#") {
            words.push("#");
        }
        previous = word;
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_numbers_make_no_difference() {
        for (one, other) in [
            ("KeyError: order 7", "KeyError: order -1,204.50"),
            ("no cart 0196a0c1-abcd-7def-8123-0123456789ab", "no cart 77f00000-1111-4222-beef-ba9876543210"),
            ("rows [1, 2, 3] at 2026-01-02T03:04:05Z", "rows [9] at 2026-12-31 23:59"),
            ("can't mail ada@example.org about deadbeef", "can't mail bob@example.com about 12ab34cd"),
        ] {
            assert_eq!(pattern_of(one), pattern_of(other));
        }
    }

    #[test]
    fn causes_stay_apart() {
        for (one, other) in [
            ("KeyError: 'price'", "KeyError: 'name'"),
            ("exit code 1", "exit code 137"),
            ("HTTP 404", "HTTP 503"),
            ("sqlite3.DataError: row 1", "sqlite3.IntegrityError: row 1"),
        ] {
            assert_ne!(pattern_of(one), pattern_of(other));
        }
    }
}
