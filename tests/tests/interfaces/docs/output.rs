//! Compares the output that a page shows with the real one.

/// Returns the first line of `shown` that `printed` lacks. The order does not count, since stdout and stderr have none.
pub(super) fn missing_line<'a>(shown: &'a str, printed: &str) -> Option<&'a str> {
    let printed: Vec<Vec<&str>> = printed.lines().map(stable_words).collect();
    shown.lines().filter(|line| line.trim() != "…").find(|line| !printed.contains(&stable_words(line)))
}

fn stable_words(line: &str) -> Vec<&str> {
    line.split_whitespace().filter(|word| !varies(word)).collect()
}

/// Whether a word is an id, a time, a duration, an address or the name of a node.
fn varies(word: &str) -> bool {
    let bare = word.trim_matches(|c: char| "():,;`".contains(c));
    let has_digit = bare.contains(|c: char| c.is_ascii_digit());
    let is_number_or_date = bare.len() <= "2026-11-02".len() && bare.chars().all(|c| c.is_ascii_digit() || c == '-');
    let is_path_or_list = bare.contains(['/', ',']);
    let has_id = bare.as_bytes().windows(8).any(|part| part.iter().all(u8::is_ascii_hexdigit));

    has_id || has_digit && !is_number_or_date && !is_path_or_list
}

#[test]
fn ids_and_times_may_differ_but_numbers_and_words_may_not() {
    let shown = "01a2daf8-92ed  succeeded (83ms) on n1: 3 rows\n…";
    assert_eq!(missing_line(shown, "first\n01ffffff-0000 succeeded (1.2s) on n3: 3 rows"), None);

    for other in ["01ffffff-0000 failed (83ms) on n1: 3 rows", "01ffffff-0000 succeeded (83ms) on n1: 4 rows", ""] {
        assert_eq!(missing_line(shown, other), shown.lines().next());
    }
}
