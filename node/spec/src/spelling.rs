//! Finds the name that a misspelt one probably stands for.

use strsim::osa_distance;

/// Words below this length are often numbers or other parts of a series: `tenant-1`, `tenant-b`.
const WORD_CHARS_MIN: usize = 4;

/// Returns whether `name` is probably a misspelling of `known`: it has one letter more, less or changed, or two swapped.
/// Names that only differ in digits or in a short word belong to a series.
pub fn is_misspelt(name: &str, known: &str) -> bool {
    if name.len().abs_diff(known.len()) > 1 || osa_distance(name, known) != 1 {
        return false;
    }
    let letters = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    let words = |text: &str| text.split(['.', '_', '-']).map(str::to_owned).collect::<Vec<_>>();
    let (own, others) = (words(name), words(known));
    let mut pairs = own.iter().zip(&others);
    letters(name) != letters(known) && pairs.all(|(a, b)| a == b || a.len().max(b.len()) >= WORD_CHARS_MIN)
}

/// Returns the most similar name, if more than half of it is the same.
pub fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // The comparison takes the product of both lengths, and each letter more or less is an edit.
    let known = known.filter(|known| name.len() < 2 * known.len() && known.len() < 2 * name.len());
    let similar = known.map(|known| (osa_distance(name, known), known));
    similar.filter(|(edits, known)| edits * 2 < known.len().min(name.len())).min().map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_names_differ_in_one_letter_of_a_word() {
        for (name, known) in [
            ("paymnts", "payments"),
            ("payments", "payment"),
            ("paymetns", "payments"),
            ("my_queue", "my-queue"),
            ("myqueue", "my-queue"),
            ("eu-mailz-1", "eu-mails-1"),
        ] {
            assert!(is_misspelt(name, known), "{name}");
        }
        for (name, known) in [
            ("payments", "payments"),
            ("pymnts", "payments"),
            ("tenant-1", "tenant-2"),
            ("tenant-1", "tenant-12"),
            ("tenant-a", "tenant-b"),
            ("shard1", "shard2"),
            ("eu", "us"),
            ("a", "b"),
        ] {
            assert!(!is_misspelt(name, known), "{name}");
        }
    }

    #[test]
    fn the_nearest_name_is_similar() {
        let known = ["default", "payments", "reports", "reports-2"];
        for (name, found) in [
            ("paymnt", Some("payments")),
            ("report", Some("reports")),
            ("reports-3", Some("reports-2")),
            ("mail", None),
            ("a", None),
        ] {
            assert_eq!(nearest(name, known.into_iter()), found, "{name}");
        }
    }
}
