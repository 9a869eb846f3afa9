//! Finds the number formats that change what a cell means: those that pad a code with zeros, and those with a unit.

use calamine::XlsxCellReader;
use calamine::XlsxError;
use std::collections::BTreeMap;
use std::io::{Read, Seek};

#[derive(Debug, PartialEq)]
pub(super) enum NumberFormat {
    /// A whole number with leading zeros, like `00000` or `000-00-0000`.
    Padded(Vec<Piece>),
    /// Pads differently depending on the value, like `[<=99999]00000;00000-0000`.
    ConditionallyPadded,
    /// A number with an unquoted unit, like `0.00 EUR`. `calamine` mistakes such letters for parts of a date.
    WithUnit,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Piece {
    /// `0` shows a zero where the number has no digit.
    Zero,
    /// `#` shows nothing there.
    Digit,
    Literal(char),
    /// Any other unquoted character, such as a decimal point or a letter.
    Code(char),
}

/// Splits the section for positive numbers into pieces. Also returns whether it has a condition.
fn first_section(code: &str) -> (Vec<Piece>, bool) {
    let mut pieces = Vec::new();
    let mut has_condition = false;
    let mut chars = code.chars();
    while let Some(c) = chars.next() {
        match c {
            ';' => break,
            '0' => pieces.push(Piece::Zero),
            '#' => pieces.push(Piece::Digit),
            '"' => pieces.extend(chars.by_ref().take_while(|c| *c != '"').map(Piece::Literal)),
            '\\' => pieces.extend(chars.next().map(Piece::Literal)),
            ' ' | '-' | '(' | ')' | '+' | '$' => pieces.push(Piece::Literal(c)),
            // These only align the value in its cell.
            '_' | '*' => drop(chars.next()),
            '[' => {
                let inside: String = chars.by_ref().take_while(|c| *c != ']').collect();
                has_condition |= inside.starts_with(['<', '>', '=']);
            }
            _ => pieces.push(Piece::Code(c)),
        }
    }
    (pieces, has_condition)
}

impl NumberFormat {
    pub(super) fn parse(code: &str) -> Option<Self> {
        let (pieces, has_condition) = first_section(code);
        let is_placeholder = |piece: &Piece| matches!(piece, Piece::Zero | Piece::Digit);
        let (first, last) = (pieces.iter().position(is_placeholder)?, pieces.iter().rposition(is_placeholder)?);

        let is_letter = |piece: &Piece| matches!(piece, Piece::Code(c) if c.is_alphabetic());
        if pieces.iter().any(is_letter) {
            // A real date can have zeros, too: `ss.000`, `hh:00` or `01.mm.yyyy`.
            let has_fraction =
                first > 0 && matches!(pieces[first - 1], Piece::Code('.' | ',')) && pieces[first] == Piece::Zero;
            let has_date_part = pieces.iter().any(|piece| matches!(piece, Piece::Code(':' | 'y' | 'Y' | '1'..='9')));
            return (!has_fraction && !has_date_part).then_some(Self::WithUnit);
        }

        let pads = pieces[..last].contains(&Piece::Zero) && !pieces.iter().any(|piece| matches!(piece, Piece::Code(_)));
        // Text around the digits is a label, not a part of the code.
        pads.then(
            || if has_condition { Self::ConditionallyPadded } else { Self::Padded(pieces[first..=last].to_vec()) },
        )
    }
}

/// Lays out the digits of a whole number as a padded format shows them.
pub(super) fn pad(digits: &str, pieces: &[Piece]) -> String {
    let mut rest = digits.chars().rev();
    let mut shown = Vec::new();
    for piece in pieces.iter().rev() {
        shown.extend(match *piece {
            Piece::Zero => rest.next().or(Some('0')),
            Piece::Digit => rest.next(),
            Piece::Literal(c) | Piece::Code(c) => Some(c),
        });
    }
    shown.into_iter().chain(rest).rev().collect()
}

/// The cells of a sheet that have a [`NumberFormat`]. The reader of values doesn't report styles, so they need an earlier pass.
pub(super) struct FormattedCells {
    by_style: BTreeMap<usize, NumberFormat>,
    /// Runs of cells with one style, by column and first row. A formatted column needs only one entry.
    runs: BTreeMap<(u32, u32), Run>,
}

struct Run {
    last_row: u32,
    style: usize,
}

impl FormattedCells {
    pub(super) fn read(cells: &mut XlsxCellReader<'_, impl Read + Seek>) -> Result<Self, XlsxError> {
        let formats =
            cells.styles().iter().map(|style| NumberFormat::parse(&style.number_format.as_ref()?.format_code));
        let by_style = formats.enumerate().filter_map(|(style, format)| Some((style, format?))).collect();
        let mut found = Self { by_style, runs: BTreeMap::new() };

        while !found.by_style.is_empty()
            && let Some((row, column, style)) = cells.next_style_id()?
        {
            if found.by_style.contains_key(&style) {
                found.add(row, column, style);
            }
        }
        Ok(found)
    }

    fn add(&mut self, row: u32, column: u32, style: usize) {
        match self.runs.range_mut((column, 0)..(column, row)).next_back() {
            Some((_, run)) if run.style == style && run.last_row + 1 == row => run.last_row = row,
            _ => drop(self.runs.insert((column, row), Run { last_row: row, style })),
        }
    }

    pub(super) fn at(&self, (row, column): (u32, u32)) -> Option<&NumberFormat> {
        let (_, run) = self.runs.range((column, 0)..=(column, row)).next_back()?;
        self.by_style.get(&run.style).filter(|_| row <= run.last_row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_padded_number_is_laid_out_as_excel_shows_it() {
        for (code, digits, shown) in [
            ("00000", "1067", "01067"),
            ("00000", "123456", "123456"),
            (r"00000\-0000", "21341234", "02134-1234"),
            (r"0#\ ##\ ##", "61234", "06 12 34"),
            (r#"[Red]"No. "000_);@"#, "7", "007"),
        ] {
            let Some(NumberFormat::Padded(pieces)) = NumberFormat::parse(code) else { panic!("{code} pads") };
            assert_eq!(pad(digits, &pieces), shown);
        }
    }

    #[test]
    fn amounts_and_times_are_not_codes() {
        for code in ["General", "0", "0.00", "#,##0", "00%", "# ##0", r#"0" km""#, "ss.000", "hh:00", "01.mm.yyyy"] {
            assert_eq!(NumberFormat::parse(code), None, "{code}");
        }
        for code in ["#,##0.00 EUR", "0.0 kg", "GBP 0.00"] {
            assert_eq!(NumberFormat::parse(code), Some(NumberFormat::WithUnit), "{code}");
        }
        assert_eq!(NumberFormat::parse("[<=99999]00000;00000-0000"), Some(NumberFormat::ConditionallyPadded));
    }
}
