//! Reads a sheet of an Excel workbook as a table.

mod cell;
mod formulas;
mod number_format;
mod sheet;
mod totals;

use super::{Reader, guess};
use crate::error::{Error, Result};
use crate::row::{self, Column, Row, Type};
use cell::{Cell, Padding};
use formulas::Formula;
use relais_formats::Format;
use sheet::{Line, Sheet};
use std::collections::BTreeSet;
use std::fs::File;

const MERGED_CELLS: &str = "the sheet contains merged cells, and only the first cell in each merged range has a \
    value; unmerge the cells and fill in the missing values";
const TOTALS_LEFT_OUT: &str = "the totals row of an Excel table was skipped";
const TOTALS_LOADED: &str = "a row sums a column, and can't be told from data; remove it if it is a totals row";
const TABLES_UNREADABLE: &str =
    "the workbook's table definitions can't be read, so a totals row may have been loaded as data";
const PADDING_UNKNOWN: &str = "numbers with a conditional format lack the leading zeros that Excel may show; \
    use a plain format like 00000, or store them as text";
const ONLY_ZEROS: &str = "every formula has a saved result of 0, so the workbook may never have been calculated; open it \
    in Excel and save it";

struct XlsxReader {
    sheet: Sheet,
    columns: Vec<Column>,
    /// The position of each column in the sheet, in ascending order. A table need not begin in column A.
    positions: Vec<u32>,
    /// The next row with a value, which waits here while the empty rows above it are loaded.
    ahead: Option<Line>,
    last_line: u64,
    keeps_empty_rows: bool,
    has_left_out_rows: bool,
    /// Some libraries save 0 for each formula. It is `None` before the first formula.
    has_only_zeros: Option<bool>,
    warnings: BTreeSet<&'static str>,
}

pub(super) fn reader(
    format: &Format,
    table: &[Column],
    file: File,
    keep_alive: &mut dyn FnMut() -> Result<()>,
) -> Result<Box<dyn Reader>> {
    Ok(Box::new(XlsxReader::open(format, table, file, keep_alive)?))
}

/// Finds the types from those of the cells, so that a text of digits stays text.
pub(super) fn columns(format: &Format, file: File) -> Result<Vec<Column>> {
    let mut reader = XlsxReader::open(format, &[], file, &mut || Ok(()))?;
    while let Some(line) = reader.next_line()? {
        for (column, position) in reader.columns.iter_mut().zip(&reader.positions) {
            let Some(Cell { text, kind: Ok(kind), padding, .. }) = line.cells.get(position) else { continue };
            let kind = match kind {
                Type::Text => guess::time(text, format),
                _ if padding.is_some() => Type::Text,
                _ => kind.clone(),
            };
            column.kind = wider(&column.kind, kind);
        }
    }

    for column in &mut reader.columns {
        if column.kind == Type::Unknown {
            column.kind = Type::Text;
        }
    }
    Ok(reader.columns)
}

fn wider(known: &Type, new: Type) -> Type {
    match (known, &new) {
        // A timestamp at midnight looks like a date.
        (Type::Date, Type::Timestamp { has_zone: false, .. }) => new,
        (Type::Timestamp { has_zone: false, .. }, Type::Date) => known.clone(),
        (Type::Float64, other) | (other, Type::Float64) if other.is_number() => Type::Float64,
        _ => guess::wider(known, new),
    }
}

impl XlsxReader {
    fn open(format: &Format, table: &[Column], file: File, keep_alive: &mut dyn FnMut() -> Result<()>) -> Result<Self> {
        let mut reader = Self {
            sheet: Sheet::open(file, format, keep_alive)?,
            columns: Vec::new(),
            positions: Vec::new(),
            ahead: None,
            last_line: u64::from(format.skip_lines),
            keeps_empty_rows: format.keep_empty_rows,
            has_left_out_rows: false,
            has_only_zeros: None,
            warnings: BTreeSet::new(),
        };

        if format.header {
            reader.read_header(table)?;
        } else {
            reader.columns = table.to_vec();
            reader.positions = (0..).take(table.len()).collect();
        }
        if reader.sheet.layout.last_merged_line > Some(reader.last_line) {
            reader.warnings.insert(MERGED_CELLS);
        }
        if reader.sheet.layout.has_unreadable_tables {
            reader.warnings.insert(TABLES_UNREADABLE);
        }
        Ok(reader)
    }

    fn read_header(&mut self, table: &[Column]) -> Result<()> {
        let Some(header) = self.sheet.read()? else { return Ok(()) };
        self.last_line = header.number;

        for (position, cell) in header.filled() {
            if let Err(problem) = cell.kind {
                return Err(Error::Fatal(format!("{}; correct the header", header.blame(position, problem))));
            }
            let column = row::find_or_add(table, &cell.text).map_err(|error| {
                Error::Fatal(format!(
                    "{error} in the header, or set `columns`, `format.header`, `format.skip_lines` or `format.sheet`"
                ))
            })?;
            self.columns.push(column);
            self.positions.push(position);
        }
        Ok(())
    }

    fn next_line(&mut self) -> Result<Option<Line>> {
        while let Some(line) = self.next_line_or_total()? {
            if self.is_data(&line) {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    fn next_line_or_total(&mut self) -> Result<Option<Line>> {
        if self.ahead.is_none() {
            self.ahead = self.sheet.read()?;
        }
        let Some(ahead) = &self.ahead else { return Ok(None) };

        let follows_gap = ahead.number > self.last_line + 1;
        if follows_gap && self.keeps_empty_rows {
            self.last_line += 1;
            return Ok(Some(Line::empty(self.last_line)));
        }
        self.has_left_out_rows |= follows_gap;
        self.last_line = ahead.number;

        Ok(std::mem::replace(&mut self.ahead, self.sheet.read()?))
    }

    /// Returns `false` for a totals row, and warns of rows that only look like one.
    fn is_data(&mut self, line: &Line) -> bool {
        let declared = || self.sheet.layout.totals_rows.iter().filter(|totals| totals.number == line.number);
        let is_declared = declared().next().is_some();
        // Values beside the table would be lost with its totals row.
        if is_declared
            && line.filled().all(|(position, _)| declared().any(|totals| totals.positions.contains(&position)))
        {
            self.warnings.insert(TOTALS_LEFT_OUT);
            return false;
        }

        let has = |formula| line.cells.values().any(|cell| cell.formula == Some(formula));
        // If the rows above have such a formula, too, it is a calculated column.
        if has(Formula::TotalOfTable) && self.ahead.is_none() && !self.warnings.contains(TOTALS_LOADED) {
            self.warnings.insert(TOTALS_LEFT_OUT);
            return false;
        }

        if is_declared || has(Formula::TotalOfTable) || has(Formula::SumOfColumn) {
            self.warnings.insert(TOTALS_LOADED);
        }
        for cell in line.cells.values().filter(|cell| cell.formula.is_some()) {
            *self.has_only_zeros.get_or_insert(true) &= cell.text == "0";
        }
        true
    }
}

impl Reader for XlsxReader {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn read(&mut self, row: &mut Row) -> Result<Option<u64>> {
        row.clear();
        let Some(line) = self.next_line()? else { return Ok(None) };

        for (column, position) in self.columns.iter().zip(&self.positions) {
            let Some(cell) = line.cells.get(position) else {
                row.push_null();
                continue;
            };
            // A column of numbers needs the value. In SQLite, a column without a type stores text.
            let is_text = column.kind == Type::Text || column.kind == Type::Other(String::new());
            match cell.padding.as_ref().filter(|_| is_text) {
                Some(Padding::Shown(text)) => row.push(text),
                Some(Padding::Unknown) => {
                    self.warnings.insert(PADDING_UNKNOWN);
                    row.push(&cell.text);
                }
                None => row.push(&cell.text),
            }
            if let Err(problem) = cell.kind
                && column.kind != Type::LeftOut
            {
                row.problem = Some(line.blame(*position, problem));
            }
        }

        let stray = line.filled().find(|(position, _)| self.positions.binary_search(position).is_err());
        if let Some((position, _)) = stray {
            let problem =
                "is in a column without a name (if there is a title above the header, set `format.skip_lines`)";
            row.problem = Some(line.blame(position, problem));
        }
        Ok(Some(line.number))
    }

    fn has_left_out_rows(&self) -> bool {
        self.has_left_out_rows
    }

    fn doubts(&self) -> Vec<&'static str> {
        let changes_values = |warning: &&str| *warning != TOTALS_LEFT_OUT;
        self.warnings().into_iter().filter(changes_values).collect()
    }

    fn warnings(&self) -> Vec<&'static str> {
        let of_zeros = (self.has_only_zeros == Some(true)).then_some(ONLY_ZEROS);
        self.warnings.iter().copied().chain(of_zeros).collect()
    }
}
