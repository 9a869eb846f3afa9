//! The format of files that hold rows.

use crate::description::{Type, types};
use crate::record;
use crate::written::syntax::{choice, count, custom, flag, identifier, number, parsed, word};
use crate::written::{Input, Parsed, Record, Templated};
use FileType::{Csv, Json, Ndjson, Parquet, Xlsx};

const READ_CSV: &str = "csv";
const READ_JSON: &str = "json";
const READ_NDJSON: &str = "ndjson";
const READ_PARQUET: &str = "parquet";
const READ_XLSX: &str = "xlsx";
const WRITE_CSV: &str = "csv export";
const WRITE_OTHER: &str = "other export";

const TYPES: [(&str, FileType); 5] =
    [("csv", Csv), ("json", Json), ("ndjson", Ndjson), ("parquet", Parquet), ("xlsx", Xlsx)];

record! {
    /// The field `format`, as it is written. A plain word is short for its `type`.
    pub struct FormatFields {
        /// The file format.
        r#type: Templated<FileType> = choice(&TYPES),
        /// The CSV field delimiter: a character, or `tab`; `,` by default.
        delimiter: Templated<u8> = parsed(types::text(), delimiter).only_for(&[READ_CSV, WRITE_CSV]),
        /// Whether the first CSV line contains the column names.
        header: Templated<bool> = flag().with_default(true).only_for(&[READ_CSV, READ_XLSX, WRITE_CSV]),
        /// The CSV value that represents NULL; an empty field by default.
        null: Templated<String> = custom(types::verbatim(), Input::text).or(String::new()).only_for(&[READ_CSV, WRITE_CSV]),
        /// The encoding of text files that have no byte order mark, such as `windows-1252`; UTF-8 by default.
        encoding: Templated<String> = word("-_").only_for(&[READ_CSV, READ_JSON, READ_NDJSON]),
        /// The decimal separator in CSV files; `.` by default.
        decimal: Templated<char> = choice(&[(".", '.'), (",", ',')]).or('.').only_for(&[READ_CSV]),
        /// The date format, such as `%d.%m.%Y`; ISO 8601 by default.
        date: Templated<String> = parsed(types::text(), date).only_for(&[READ_CSV, READ_JSON, READ_NDJSON, READ_XLSX]),
        /// The number of lines to skip before the header.
        skip_lines: Templated<u32> = number(0..=10_000).or(0).only_for(&[READ_CSV, READ_XLSX]),
        /// Whether to load rows in which every field is empty. By default, they are skipped with a warning.
        keep_empty_rows: Templated<bool> = flag().only_for(&[READ_CSV, READ_XLSX]),
        /// The worksheet to read. Optional if only one sheet contains data.
        sheet: Templated<String> = identifier().only_for(&[READ_XLSX]),
        /// The key under which a JSON file has its list of rows, such as `items` or `data.items`.
        path: Templated<Vec<String>> = parsed(types::text(), keys).or(Vec::new()).only_for(&[READ_JSON]),
        /// Ignores JSON keys for which the table has no column. By default, they fail the load.
        ignore_unknown: Templated<bool> = flag().only_for(&[READ_JSON, READ_NDJSON]),
        /// The maximum number of rows per file.
        rows_per_file: Templated<u32> = count(1).only_for(&[WRITE_CSV, WRITE_OTHER]),
        /// The compression format.
        compression: Templated<Compression> = choice(&[
            ("none", Compression::None),
            ("gzip", Compression::Gzip),
            ("zstd", Compression::Zstd),
            ("snappy", Compression::Snappy),
            ("lz4", Compression::Lz4),
        ])
        .only_for(&[WRITE_CSV, WRITE_OTHER]),
    }
}

impl FormatFields {
    /// Returns whether the previous release would reject this format for a source with this path.
    pub(crate) fn is_newer(&self, path: &str) -> bool {
        let named = if self.json().is_string() { self.as_str() } else { self.r#type.as_str() };
        let is_json = named.map_or_else(|| FileType::of(path) == Some(Json), |name| name == Json.name());
        is_json || self.ignore_unknown.is_given()
    }

    /// Describes the format of the files that a copy writes, or reads.
    pub(crate) fn describe_for(writes: bool) -> Type {
        let kinds = || TYPES.into_iter().filter(|(_, kind)| !writes || !matches!(kind, Json | Xlsx));
        let words = types::choice(&kinds().map(|(word, _)| word).collect::<Vec<_>>());

        let mut fields = Self::visible_fields();
        fields.retain(|field| kinds().any(|(_, kind)| field.applies_to(variant(kind, writes))));
        fields[0].value = words.clone();
        types::either(vec![words, types::record(fields)])
    }
}

fn variant(kind: FileType, writes: bool) -> &'static str {
    match (kind, writes) {
        (Csv, true) => WRITE_CSV,
        (_, true) => WRITE_OTHER,
        (Csv, false) => READ_CSV,
        (Json, false) => READ_JSON,
        (Ndjson, false) => READ_NDJSON,
        (Parquet, false) => READ_PARQUET,
        (Xlsx, false) => READ_XLSX,
    }
}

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
    /// The keys that lead to the rows of a JSON file.
    pub path: Vec<String>,
    /// Whether JSON keys without a column are left out.
    pub ignores_unknown: bool,
}

/// The field `format.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileType {
    /// Fields with a delimiter, as in RFC 4180.
    Csv,
    /// A JSON array of objects, which can only be loaded.
    Json,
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
    let is_text = ["txt", "dat", "tab", "psv"].contains(&&*extension);
    Ok(is_text || unpacked(path).1.is_some() || FileType::of(path).is_some())
}

impl FileType {
    /// Returns the type that the extension of a path stands for.
    #[must_use]
    pub fn of(path: &str) -> Option<Self> {
        match extension(path).as_str() {
            "csv" | "tsv" => Some(Self::Csv),
            "json" => Some(Self::Json),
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
            Self::Json => "json",
            Self::Ndjson => "ndjson",
            Self::Parquet => "parquet",
            Self::Xlsx => "xlsx",
        }
    }
}

impl Format {
    /// Reads a type or a map. The extension of `path` gives the default type.
    pub(crate) fn read(fields: &FormatFields, path: &str, writes: bool) -> Parsed<Self> {
        let is_word = fields.json().is_string();
        let named = if is_word { Some(fields.choice(&TYPES)?) } else { fields.r#type.optional()? };
        let kind = named.or_else(|| FileType::of(path)).ok_or_else(|| fields.invalid(unknown_type(path, writes)))?;
        if kind == Xlsx {
            check_workbook(fields, writes)?;
        }
        if kind == Json && writes {
            return Err(fields.invalid("an export writes one JSON object per line; set `format` to ndjson"));
        }
        if !is_word {
            fields.check_names_for(variant(kind, writes))?;
        }

        let delimiter = fields.delimiter.optional()?.or((extension(path) == "tsv").then_some(b'\t'));
        let null = fields.null.get()?;
        if null.contains(['"', '\r', '\n', char::from(delimiter.unwrap_or(b','))]) {
            return Err(fields
                .null
                .invalid("this value would have to be quoted in the file; use a value like NULL or \\N"));
        }
        Ok(Self {
            kind,
            rows_per_file: fields.rows_per_file.optional()?,
            compression: if writes { compression(&fields.compression, kind, path)? } else { Compression::None },
            delimiter,
            header: fields.header.get()?,
            null,
            encoding: fields.encoding.optional()?,
            decimal_comma: fields.decimal.get()? == ',',
            date: fields.date.optional()?,
            skip_lines: fields.skip_lines.get()?,
            keep_empty_rows: fields.keep_empty_rows.get()?,
            sheet: fields.sheet.optional()?,
            path: fields.path.get()?,
            ignores_unknown: fields.ignore_unknown.get()?,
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
            path: Vec::new(),
            ignores_unknown: false,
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
    let types = if writes { "csv, ndjson or parquet" } else { "csv, json, ndjson, parquet or xlsx" };
    format!("the file type can't be determined from the path; set `format` to {types}")
}

fn check_workbook(field: &FormatFields, writes: bool) -> Parsed<()> {
    if writes {
        return Err(field.invalid("an export can't write Excel workbooks; use csv, which Excel can open"));
    }
    // Date cells become ISO 8601, which a pattern like `%Y-%d-%m` would misread.
    if field.date.given(Input::text)?.is_some_and(|pattern| pattern.starts_with("%Y-")) {
        return Err(field.date.invalid(
            "in a workbook, dates like 2026-12-31 are always read as ISO 8601; remove \
            this field",
        ));
    }
    Ok(())
}

fn compression(field: &Templated<Compression>, kind: FileType, path: &str) -> Parsed<Compression> {
    use Compression::{Gzip, Zstd};
    let by_name = unpacked(path).1;
    if kind == FileType::Parquet {
        if by_name.is_some() {
            return Err(field.invalid("Parquet files are compressed internally; end the path with .parquet"));
        }
        return Ok(field.optional()?.unwrap_or(Zstd));
    }
    let by_name = by_name.unwrap_or(Compression::None);
    if !field.is_given() {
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

fn keys(path: &str) -> Result<Vec<String>, String> {
    let keys: Vec<String> = path.split('.').map(str::to_owned).collect();
    if keys.iter().any(|key| key.is_empty() || key == "$" || key.contains('[')) {
        return Err("the path must consist of keys that are separated by dots, like data.items".to_owned());
    }
    Ok(keys)
}

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" => Ok(b'\t'),
        [byte] if !byte.is_ascii_alphanumeric() && !b"\"\r\n\0".contains(byte) => Ok(*byte),
        _ => Err("this is not a valid delimiter; use a single ASCII character like \";\", or \"tab\"".to_owned()),
    }
}
