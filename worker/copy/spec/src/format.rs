//! The format of files that hold rows.

use crate::json::{Field, Parsed};

/// The field `format`.
#[derive(Clone, Debug)]
pub struct Format {
    /// The type of the files.
    pub kind: FileType,
    /// The most rows in a file that is written.
    pub rows_per_file: Option<u32>,
    /// How Parquet is compressed.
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
    /// No compression.
    None,
}

fn extension(path: &str) -> String {
    path.rsplit_once('.').unwrap_or_default().1.to_ascii_lowercase()
}

impl FileType {
    /// Returns the type that the extension of a path stands for.
    #[must_use]
    pub fn of(path: &str) -> Option<Self> {
        match extension(path).as_str() {
            "csv" | "tsv" => Some(Self::Csv),
            "ndjson" | "jsonl" => Some(Self::Ndjson),
            "parquet" => Some(Self::Parquet),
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
        }
    }
}

impl Format {
    /// Parses a type or an object. The extension of `path` gives the default type.
    pub(crate) fn parse(field: &Field, path: &str, writes: bool) -> Parsed<Self> {
        let types = [FileType::Csv, FileType::Ndjson, FileType::Parquet].map(|kind| (kind.name(), kind));
        let named = match field.value.is_string() {
            true => Some(field.choice(&types)?),
            false => field.optional("type", |f| f.choice(&types))?,
        };
        let kind = named.or_else(|| FileType::of(path)).ok_or_else(|| {
            field.invalid("the path does not show the type of the files; set `format` to csv, ndjson or parquet")
        })?;
        if !field.value.is_string() {
            field.only(match (kind, writes) {
                (FileType::Csv, true) => &["type", "rows_per_file", "delimiter", "header", "null"],
                (FileType::Csv, false) => &["type", "delimiter", "header", "null", "encoding", "decimal"],
                (FileType::Ndjson, true) => &["type", "rows_per_file"],
                (FileType::Ndjson, false) => &["type", "encoding"],
                (FileType::Parquet, true) => &["type", "rows_per_file", "compression"],
                (FileType::Parquet, false) => &["type"],
            })?;
        }
        let compressions = [
            ("zstd", Compression::Zstd),
            ("snappy", Compression::Snappy),
            ("gzip", Compression::Gzip),
            ("none", Compression::None),
        ];
        let delimiter = field.optional("delimiter", |f| f.parsed(delimiter))?;
        let delimiter = delimiter.or((extension(path) == "tsv").then_some(b'\t'));
        let null = field.optional("null", Field::text)?.unwrap_or_default();
        if null.contains(['"', '\r', '\n', char::from(delimiter.unwrap_or(b','))]) {
            return Err(field.get("null").invalid("this text would need quotes; use one like NULL or \\N"));
        }
        Ok(Self {
            kind,
            rows_per_file: field.optional("rows_per_file", |f| f.number(1..=u32::MAX))?,
            compression: field.get("compression").choice_or_first(&compressions)?,
            delimiter,
            header: field.optional("header", Field::flag)?.unwrap_or(true),
            null,
            encoding: field.optional("encoding", |f| f.word("-_"))?,
            decimal_comma: field.get("decimal").choice_or_first(&[(".", false), (",", true)])?,
        })
    }
}

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" => Ok(b'\t'),
        [byte] if !byte.is_ascii_alphanumeric() && !b"\"\r\n\0".contains(byte) => Ok(*byte),
        _ => Err("this can't separate fields; give one ASCII character like \";\", or \"tab\"".to_owned()),
    }
}
