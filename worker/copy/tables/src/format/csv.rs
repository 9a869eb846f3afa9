//! CSV. As in PostgreSQL, quotes tell an empty text from NULL. The `csv` crate does not report them, so it is not used.

use super::lines::{Lines, ROW_MAX};
use super::{LineWriter, Reader, Writer};
use crate::error::{Error, Result};
use crate::row::{self, Column, Row};
use relais_formats::Format;
use std::fs::File;

const LINE_END: [char; 2] = ['\r', '\n'];

pub(super) fn writer(format: &Format, columns: &[Column], file: File) -> Result<Box<dyn Writer>> {
    let (delimiter, null) = (format.delimiter.unwrap_or(b','), format.null.clone());
    let mut writer = LineWriter::boxed(format, file, move |row, line| {
        let is_special = |byte| byte == delimiter || matches!(byte, b'"' | b'\r' | b'\n');
        for value in row.values() {
            match value {
                // PostgreSQL takes `\.` for the end of the data.
                Some(text) if text.is_empty() || text == null || text == "\\." || text.bytes().any(is_special) => {
                    // Two pieces meet in two quotes, which stand for one.
                    for piece in text.split('"').flat_map(|piece| ["\"", piece, "\""]) {
                        line.extend_from_slice(piece.as_bytes());
                    }
                }
                _ => line.extend_from_slice(value.unwrap_or(&null).as_bytes()),
            }
            line.push(delimiter);
        }
        line.pop();
    })?;
    if format.header {
        let mut names = Row::default();
        columns.iter().for_each(|column| names.push(&column.name));
        writer.write(&names)?;
    }
    Ok(writer)
}

struct CsvReader {
    lines: Lines,
    delimiter: char,
    null: String,
    columns: Vec<Column>,
    /// The number of columns at the end of the header that have no name.
    unnamed: usize,
    keeps_empty_rows: bool,
    has_left_out_rows: bool,
    /// The content of the last field in quotes.
    quoted: String,
}

pub(super) fn reader(format: &Format, table: &[Column], file: File) -> Result<Box<dyn Reader>> {
    let mut lines = Lines::open(file, format)?;
    let mut delimiter = format.delimiter;
    // Excel knows this line.
    if let [b's', b'e', b'p', b'=', named] = *lines.peek()?.trim_end_matches(LINE_END).as_bytes() {
        delimiter.get_or_insert(named);
        lines.read()?;
    }
    for _ in 0..format.skip_lines {
        lines.read()?;
    }
    while format.header && lines.peek()?.starts_with(LINE_END) {
        lines.read()?;
    }
    // Only names show the delimiter reliably.
    let header = if format.header { lines.peek()? } else { "" };
    let delimiter = delimiter.map_or_else(|| delimiter_of(header), char::from);
    let mut reader = CsvReader {
        lines,
        delimiter,
        null: format.null.clone(),
        columns: if format.header { Vec::new() } else { table.to_vec() },
        unnamed: 0,
        keeps_empty_rows: format.keep_empty_rows,
        has_left_out_rows: false,
        quoted: String::new(),
    };
    let mut names = Row::default();
    if format.header && reader.record(&mut names)?.is_some() {
        let named = reader.filled(&names).max(1);
        reader.unnamed = names.values().len() - named;
        let columns = names.values().take(named).map(|name| row::find_or_add(table, name.unwrap_or(&format.null)));
        // If some names match, the header was read correctly.
        let advice = match names.values().flatten().any(|name| row::find(table, name).is_ok()) {
            true => "add the column to the table, or skip or rename it with `columns`",
            false => "set `columns`, `format.header`, `format.skip_lines` or `format.delimiter`",
        };
        reader.columns =
            columns.collect::<Result<_>>().map_err(|error| Error::Fatal(format!("{error}. Otherwise, {advice}")))?;
    }
    Ok(Box::new(reader))
}

/// Returns the usual delimiter that is most frequent outside of quotes.
fn delimiter_of(header: &str) -> char {
    let count = |c: &char| header.split('"').step_by(2).map(|plain| plain.matches(*c).count()).sum::<usize>();
    ['|', '\t', ';', ','].into_iter().max_by_key(count).unwrap_or(',')
}

impl CsvReader {
    /// Counts the fields of a row up to the last one that is not blank.
    fn filled(&self, row: &Row) -> usize {
        let is_filled = |value: Option<&str>| !value.unwrap_or(&self.null).trim_start().is_empty();
        row.values().rposition(is_filled).map_or(0, |last| last + 1)
    }

    fn record(&mut self, row: &mut Row) -> Result<Option<u64>> {
        row.clear();
        let line = self.lines.number + 1;
        let unclosed = || Error::Fatal(format!("a quote on line {line} is not closed within 16 MiB; correct the file"));
        let Some(mut rest) = self.lines.read()? else { return Ok(None) };
        loop {
            let is_quoted = rest.starts_with('"');
            self.quoted.clear();
            while let Some(mut inside) = rest.strip_prefix('"') {
                rest = loop {
                    if let Some((text, after)) = inside.split_once('"') {
                        self.quoted.push_str(text);
                        break after;
                    }
                    self.quoted.push_str(inside);
                    inside = self.lines.read()?.filter(|_| self.quoted.len() <= ROW_MAX).ok_or_else(unclosed)?;
                };
                self.quoted.extend(rest.starts_with('"').then_some('"'));
            }
            let split = rest.split_once(self.delimiter);
            match split.map_or_else(|| rest.trim_end_matches(LINE_END), |(plain, _)| plain) {
                "" if is_quoted => row.push(&self.quoted),
                plain if is_quoted => {
                    row.push_display(format_args!("\"{}\"{plain}", self.quoted));
                    row.blame("has text after its closing quote");
                }
                plain if plain == self.null => row.push_null(),
                plain => row.push(plain),
            }
            if row.memory() > ROW_MAX {
                return Err(Error::Fatal(format!("the row on line {line} is larger than 16 MiB; check the file")));
            }
            let Some((_, after)) = split else { return Ok(Some(line)) };
            rest = after;
        }
    }
}

impl Reader for CsvReader {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn read(&mut self, row: &mut Row) -> Result<Option<u64>> {
        let expected = self.columns.len();
        while let Some(line) = self.record(row)? {
            let (found, filled) = (row.values().len(), self.filled(row));
            // With one column, an empty line is a value.
            if filled == 0 && expected + self.unnamed > 1 && (found == 1 || !self.keeps_empty_rows) {
                self.has_left_out_rows |= found > 1;
                continue;
            }
            if filled <= expected && (expected..=expected + self.unnamed).contains(&found) {
                row.truncate(expected);
            } else if found == expected + self.unnamed {
                row.problem =
                    Some(format!("the row has a value in column {filled}, but that column has no name in the header"));
            } else {
                row.problem = Some(format!(
                    "the row has {found} fields separated by {:?}, but should have \
                    {expected}",
                    self.delimiter
                ));
            }
            return Ok(Some(line));
        }
        Ok(None)
    }

    fn has_left_out_rows(&self) -> bool {
        self.has_left_out_rows
    }
}
