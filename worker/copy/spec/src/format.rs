//! The format of files that hold rows.

use crate::json::{Field, Parsed};

/// The field `format`.
#[derive(Clone, Debug)]
pub struct Format {
    /// The type of the files.
    pub kind: FileType,
    /// The most rows in a file that is written.
    pub rows_per_file: Option<u32>,
    /// How the pages of Parquet, or a whole text file, are compressed when they are written.
    pub compression: Compression,
    /// The ASCII character between the fields of CSV. Without it, a reader looks at the first line.
    pub delimiter: Option<u8>,
    /// Whether the first line of CSV names the columns.
    pub header: bool,
    /// The field of CSV that means NULL if it has no quotes.
    pub null: String,
    /// The encoding of a text file that has no byte order mark.
    pub encoding: Option<String>,
    /// Whether the numbers in CSV have a decimal comma.
    pub decimal_comma: bool,
    /// How dates are written, as for `strptime`.
    pub date: Option<String>,
    /// The number of lines of CSV or of a sheet that stand above the header.
    pub skip_lines: u32,
    /// Whether a row of CSV or of a sheet without any value is loaded.
    pub keep_empty_rows: bool,
    /// The name of the sheet of a workbook. Without it, only one sheet may have values.
    pub sheet: Option<String>,
}

/// The field `format.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileType {
    /// Fields with a delimiter, as in RFC 4180.
    Csv,
    /// One JSON object in each line.
    Ndjson,
    /// Apache Parquet.
    Parquet,
    /// An Excel workbook, which can only be loaded.
    Xlsx,
}

/// The field `format.compression`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Zstandard.
    Zstd,
    /// Snappy.
    Snappy,
    /// Gzip.
    Gzip,
    /// LZ4.
    Lz4,
    /// No compression.
    None,
}

/// Splits the extension of a compressed file from a path.
fn unpacked(path: &str) -> (&str, Option<Compression>) {
    match path.rsplit_once('.') {
        Some((stem, last)) if last.eq_ignore_ascii_case("gz") => (stem, Some(Compression::Gzip)),
        Some((stem, last)) if last.eq_ignore_ascii_case("zst") => (stem, Some(Compression::Zstd)),
        _ => (path, None),
    }
}

/// Returns the extension that stands before that of a compression.
fn extension(path: &str) -> String {
    unpacked(path).0.rsplit_once('.').unwrap_or_default().1.to_ascii_lowercase()
}

/// Returns whether the target of an export is one file, and not a folder. The error is for a file that it can't write.
pub(crate) fn names_file(path: &str) -> Result<bool, String> {
    let extension = extension(path);
    if ["zip", "bz2", "xz", "7z", "tar", "xls", "xlsx", "ods", "xml", "avro", "orc"].contains(&&*extension) {
        return Err(format!("an export can't write a .{extension} file; use .csv, .csv.gz, .ndjson or .parquet"));
    }
    let is_text = ["txt", "json", "dat", "tab", "psv"].contains(&&*extension);
    Ok(is_text || unpacked(path).1.is_some() || FileType::of(path).is_some())
}

impl FileType {
    /// Returns the type that the extension of a path stands for.
    #[must_use]
    pub fn of(path: &str) -> Option<Self> {
        match extension(path).as_str() {
            "csv" | "tsv" => Some(Self::Csv),
            "ndjson" | "jsonl" => Some(Self::Ndjson),
            "parquet" => Some(Self::Parquet),
            "xlsx" => Some(Self::Xlsx),
            _ => None,
        }
    }

    /// Returns the name of the type, which is also its usual extension.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Csv => "csv",
            Self::Ndjson => "ndjson",
            Self::Parquet => "parquet",
            Self::Xlsx => "xlsx",
        }
    }
}

impl Format {
    /// Parses a type or an object. The extension of `path` gives the default type.
    pub(crate) fn parse(field: &Field, path: &str, writes: bool) -> Parsed<Self> {
        let types =
            [FileType::Csv, FileType::Ndjson, FileType::Parquet, FileType::Xlsx].map(|kind| (kind.name(), kind));
        let named = match field.value.is_string() {
            true => Some(field.choice(&types)?),
            false => field.optional("type", |f| f.choice(&types))?,
        };
        let kind = named.or_else(|| FileType::of(path)).ok_or_else(|| field.invalid(unknown_type(path, writes)))?;
        if kind == FileType::Xlsx {
            check_workbook(field, writes)?;
        }
        if !field.value.is_string() {
            field.only(match (kind, writes) {
                (FileType::Csv, true) => &["type", "rows_per_file", "compression", "delimiter", "header", "null"],
                (FileType::Csv, false) => &[
                    "type",
                    "delimiter",
                    "header",
                    "null",
                    "encoding",
                    "decimal",
                    "date",
                    "skip_lines",
                    "keep_empty_rows",
                ],
                (FileType::Ndjson | FileType::Parquet, true) => &["type", "rows_per_file", "compression"],
                (FileType::Ndjson, false) => &["type", "encoding", "date"],
                (FileType::Parquet, false) => &["type"],
                (FileType::Xlsx, _) => &["type", "sheet", "header", "date", "skip_lines", "keep_empty_rows"],
            })?;
        }
        let delimiter = field.optional("delimiter", |f| f.parsed(delimiter))?;
        let delimiter = delimiter.or((extension(path) == "tsv").then_some(b'\t'));
        let null = field.optional("null", Field::text)?.unwrap_or_default();
        if null.contains(['"', '\r', '\n', char::from(delimiter.unwrap_or(b','))]) {
            return Err(field
                .get("null")
                .invalid("this value would have to be quoted in the file; use a value like NULL or \\N"));
        }
        Ok(Self {
            kind,
            rows_per_file: field.optional("rows_per_file", |f| f.number(1..=u32::MAX))?,
            compression: if writes { compression(&field.get("compression"), kind, path)? } else { Compression::None },
            delimiter,
            header: field.optional("header", Field::flag)?.unwrap_or(true),
            null,
            encoding: field.optional("encoding", |f| f.word("-_"))?,
            decimal_comma: field.get("decimal").choice_or_first(&[(".", false), (",", true)])?,
            date: field.optional("date", |f| f.parsed(date))?,
            skip_lines: field.optional("skip_lines", |f| f.number(0..=10_000))?.unwrap_or(0),
            keep_empty_rows: field.optional("keep_empty_rows", Field::flag)?.unwrap_or(false),
            sheet: field.optional("sheet", Field::identifier)?,
        })
    }

    /// Returns a format from which a load reads exactly the rows that an export has written.
    pub(crate) fn lossless() -> Self {
        Self {
            kind: FileType::Csv,
            rows_per_file: None,
            compression: Compression::Zstd,
            delimiter: Some(b','),
            header: true,
            null: "\\N".to_owned(),
            encoding: None,
            decimal_comma: false,
            date: None,
            skip_lines: 0,
            keep_empty_rows: true,
            sheet: None,
        }
    }

    /// Returns the extension of the files that an export writes into a folder.
    #[must_use]
    pub fn extension(&self) -> String {
        match (self.kind, self.compression) {
            (FileType::Parquet, _) | (_, Compression::None) => self.kind.name().to_owned(),
            (kind, Compression::Gzip) => format!("{}.gz", kind.name()),
            (kind, _) => format!("{}.zst", kind.name()),
        }
    }
}

fn unknown_type(path: &str, writes: bool) -> String {
    let extension = extension(path);
    if ["xls", "xlsb", "ods"].contains(&&*extension) {
        return format!("a load can't read a .{extension} file; save it as .xlsx");
    }
    let types = if writes { "csv, ndjson or parquet" } else { "csv, ndjson, parquet or xlsx" };
    format!("the file type can't be determined from the path; set `format` to {types}")
}

fn check_workbook(field: &Field, writes: bool) -> Parsed<()> {
    if writes {
        return Err(field.invalid("an export can't write Excel workbooks; use csv, which Excel can open"));
    }
    // Date cells become ISO 8601, which a pattern like `%Y-%d-%m` would misread.
    if field.optional("date", Field::text)?.is_some_and(|pattern| pattern.starts_with("%Y-")) {
        return Err(field.get("date").invalid(
            "in a workbook, dates like 2026-12-31 are always read as ISO 8601; remove \
            this field",
        ));
    }
    Ok(())
}

fn compression(field: &Field, kind: FileType, path: &str) -> Parsed<Compression> {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    let by_name = unpacked(path).1;
    if kind == FileType::Parquet {
        if by_name.is_some() {
            return Err(field.invalid("Parquet files are compressed internally; end the path with .parquet"));
        }
        let all = [("zstd", Zstd), ("snappy", Snappy), ("gzip", Gzip), ("lz4", Lz4), ("none", Compression::None)];
        return field.choice_or_first(&all);
    }
    let by_name = by_name.unwrap_or(Compression::None);
    if field.value.is_null() {
        return Ok(by_name);
    }
    let chosen = field.choice(&[("none", Compression::None), ("gzip", Gzip), ("zstd", Zstd)])?;
    if chosen != by_name && names_file(path) == Ok(true) {
        return Err(
            field.invalid("the compression doesn't match the file extension; use .gz for gzip and .zst for zstd")
        );
    }
    Ok(chosen)
}

fn date(pattern: &str) -> Result<String, String> {
    let sample = jiff::Timestamp::constant(1_798_761_599, 0).to_zoned_datetime(jiff::tz::TimeZone::UTC);
    let read = jiff::fmt::strtime::format(pattern, &sample)
        .and_then(|text| jiff::fmt::strtime::parse(pattern, text))
        .and_then(|parts| parts.to_date());
    match read {
        Ok(date) if date == sample.date() => Ok(pattern.to_owned()),
        _ => Err("the date format must include the year, month and day, like %d.%m.%Y".to_owned()),
    }
}

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" => Ok(b'\t'),
        [byte] if !byte.is_ascii_alphanumeric() && !b"\"\r\n\0".contains(byte) => Ok(*byte),
        _ => Err("this is not a valid delimiter; use a single ASCII character like \";\", or \"tab\"".to_owned()),
    }
}
