//! Finds the formulas whose saved results are no data: totals, and those that were never calculated.

use calamine::XlsxFormulaMetadata;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Formula {
    /// Excel writes it into the totals row of a table, like `SUBTOTAL(109,[price])`.
    TotalOfTable,
    /// It adds up the cells of one column, like `SUM(B2:B9)`.
    SumOfColumn,
    Other,
}

/// The place of a cell, like `B7`.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Address {
    /// The row number that Excel shows, from 1.
    pub(super) row: u64,
    /// The column, from 0.
    pub(super) position: u32,
    is_row_fixed: bool,
}

impl Address {
    fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix('$').unwrap_or(text);
        let (letters, row) = text.split_at(text.find(|c: char| !c.is_ascii_uppercase())?);
        if !(1..="XFD".len()).contains(&letters.len()) {
            return None;
        }
        let column = letters.bytes().fold(0, |column, letter| column * 26 + u32::from(letter - b'A') + 1);
        Some(Self {
            row: row.trim_start_matches('$').parse().ok()?,
            position: column - 1,
            is_row_fixed: row.starts_with('$'),
        })
    }

    /// Parses a range like `B2:B9`, or one cell.
    pub(super) fn range(text: &str) -> Option<(Self, Self)> {
        let (first, last) = text.split_once(':').unwrap_or((text, text));
        Some((Self::parse(first)?, Self::parse(last)?))
    }
}

/// Returns whether a formula combines several cells of its own column, or sums a table's column, whatever else it does.
fn aggregates_column(text: &str, row: u64, position: u32) -> bool {
    let outside_strings = text.split('"').step_by(2);
    // A reference to another sheet keeps its prefix, so it doesn't parse as a range.
    let words = outside_strings.flat_map(|code| code.split(|c: char| !c.is_alphanumeric() && !"$:!_.".contains(c)));
    let ranges: Vec<_> = words.filter_map(Address::range).collect();

    // A calculated column reads its own row, and a running total fixes only the start of its range.
    let reads_own_row = ranges.iter().any(|(first, last)| (first.row..=last.row).contains(&row));
    let is_running = ranges.iter().any(|(first, last)| first.is_row_fixed != last.is_row_fixed);
    if reads_own_row || is_running || text.contains("#This Row") || text.contains("[@") {
        return false;
    }

    let above: Vec<_> = ranges
        .iter()
        .filter(|(first, last)| (first.position..=last.position).contains(&position) && last.row < row)
        .collect();
    let sums_table = text.contains('[') && ["SUM(", "SUBTOTAL(", "AGGREGATE("].iter().any(|name| text.contains(name));
    sums_table || above.iter().any(|(first, last)| first.row != last.row || first.row != above[0].0.row)
}

impl Formula {
    /// `row` and `position` count from 0.
    pub(super) fn of(stored: &XlsxFormulaMetadata, (row, position): (u32, u32)) -> Self {
        let (XlsxFormulaMetadata::Normal { formula } | XlsxFormulaMetadata::Shared { formula, .. }) = stored else {
            return Self::Other;
        };
        match Self::of_text(formula) {
            Self::Other if aggregates_column(formula, u64::from(row) + 1, position) => Self::SumOfColumn,
            kind => kind,
        }
    }

    fn of_text(text: &str) -> Self {
        let Some((function @ ("SUM" | "SUBTOTAL"), arguments)) = text.trim_end_matches(')').split_once('(') else {
            return Self::Other;
        };
        let range = arguments.split_once(',').map_or(arguments, |(_, range)| range);
        if function == "SUBTOTAL" && range.ends_with(']') && range.matches('[').count() == 1 && !range.contains('@') {
            return Self::TotalOfTable;
        }

        // A running total has a `$` at one end, so its two ends differ here.
        match range.replace(char::is_numeric, "").split_once(':') {
            Some((first, last)) if first == last => Self::SumOfColumn,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_is_recognized_by_the_cells_that_it_reads() {
        let in_b9 = |text| aggregates_column(text, 9, 1);
        for text in ["+SUM(B2:B8)", "ROUND(SUM($B$2:$B$8),2)", "B2+B3", "SUMIF(A2:A8,\"B9\",B2:B8)", "SUM(Sales[net])"]
        {
            assert!(in_b9(text), "{text}");
        }
        for text in ["B8+A9", "B8*B8", "MAX(B$1:B8)+1", "SUM(Other!B2:B8)", "A9/SUM(Sales[net])", "C2+C3"] {
            assert!(!in_b9(text), "{text}");
        }
    }

    #[test]
    fn a_sum_within_a_row_or_a_running_total_is_data() {
        assert!(Formula::of_text("SUBTOTAL(109,Sales[net, EUR])") == Formula::TotalOfTable);
        assert!(Formula::of_text("SUM(B2:B19)") == Formula::SumOfColumn);
        for text in ["SUM(B2:D2)", "SUM($B$2:B9)", "SUBTOTAL(103,Sales[[#This Row],[net]])", "B2/SUBTOTAL(109,[net])"] {
            assert!(Formula::of_text(text) == Formula::Other, "{text}");
        }
    }
}
