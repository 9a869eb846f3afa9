//! Columns and rows. Each value is text, as PostgreSQL prints it in UTC, except that booleans are `true` and `false`.
//! An instant of SQL Server keeps its own offset.

use crate::error::{Error, Result};
use crate::number::Scaled;
use std::fmt::{Debug, Display, Write};
use std::ops::Range;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Bool,
    Int32,
    Int64,
    Uint64,
    Float32,
    Float64,
    /// What a `NUMERIC` column of SQLite can store.
    IntegerOrFloat,
    Decimal {
        precision: i32,
        scale: i32,
    },
    /// A decimal number with any number of digits.
    Numeric,
    Date,
    /// `digits` counts those of the fraction of a second.
    Time {
        digits: u32,
    },
    Timestamp {
        digits: u32,
        has_zone: bool,
    },
    Text,
    /// The text is `\x` and hexadecimal digits.
    Bytes,
    /// A type that only its database knows, by its name.
    Other(String),
    /// The type for a new column of PostgreSQL, as another PostgreSQL database names it.
    Native(String),
    /// A column of a load's table that would change some texts silently.
    Guarded(Guard),
    /// A column of a file that is not loaded.
    LeftOut,
    /// A column of a file whose table does not exist yet. A value of NDJSON is its JSON text.
    Unknown,
}

/// The way in which a column could change a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Guard {
    /// The column holds JSON, so the quotes of a string count.
    Json,
    /// An `ENUM` or a `SET` of MySQL, with its definition. It takes a number for a position.
    Choice(String),
    /// A date of SQLite, which stores any text.
    DateText,
    /// A column of SQLite that turns a text into a number if it looks like one.
    TextOrNumber,
    Clock(Clock),
}

/// The timestamps of SQL Server that differ from those of the other databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clock {
    /// `smalldatetime` rounds to minutes.
    Minutes,
    /// `datetime` rounds to milliseconds that end in 0, 3 or 7.
    ThreeHundredths,
    /// `datetimeoffset` stores the offset beside the instant.
    WithOffset { digits: u32 },
}

impl Type {
    pub(crate) fn is_integer(&self) -> bool {
        matches!(self, Self::Int32 | Self::Int64 | Self::Uint64)
    }

    pub(crate) fn is_number(&self) -> bool {
        self.is_integer()
            || matches!(
                self,
                Self::Float32 | Self::Float64 | Self::IntegerOrFloat | Self::Decimal { .. } | Self::Numeric
            )
    }

    pub(crate) fn is_instant(&self) -> bool {
        matches!(self, Self::Timestamp { has_zone: true, .. })
    }

    pub(crate) fn has_date(&self) -> bool {
        matches!(self, Self::Date | Self::Timestamp { .. } | Self::Guarded(Guard::Clock(_)))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) kind: Type,
}

/// Finds a column by its exact name, or else the only one whose name differs by case or by spaces around it.
pub(crate) fn find<'a>(columns: &'a [Column], name: &str) -> Result<&'a Column> {
    let similar = || {
        let mut all = columns.iter().filter(|column| column.name.to_lowercase() == name.trim().to_lowercase());
        all.next().filter(|_| all.next().is_none())
    };
    columns.iter().find(|column| column.name == name).or_else(similar).ok_or_else(|| {
        let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        Error::Fatal(format!("the table has no column \"{name:.200}\"; use one of {:.1000}", names.join(", ")))
    })
}

/// Like [`find`]. If there is no table yet, `columns` is empty, and each name is a column.
pub(crate) fn find_or_add(columns: &[Column], name: &str) -> Result<Column> {
    match columns {
        [] => Ok(Column { name: name.trim().to_owned(), kind: Type::Unknown }),
        _ => find(columns, name).cloned(),
    }
}

pub(crate) fn check_unique(columns: &[Column]) -> Result<()> {
    let mut seen = std::collections::BTreeSet::new();
    match columns.iter().find(|column| !seen.insert(&column.name)) {
        Some(twin) => Err(Error::Fatal(format!("two columns have the name {:?}; rename one", twin.name))),
        None => Ok(()),
    }
}

/// The values of a row in one buffer, which the next row can use again.
#[derive(Clone, Default)]
pub(crate) struct Row {
    text: String,
    values: Vec<Option<Range<usize>>>,
    /// The positions of the NULLs that stand for a key which a JSON object doesn't have.
    pub(crate) omitted: Vec<usize>,
    /// Why the row could not be read whole.
    pub(crate) problem: Option<String>,
}

impl Row {
    pub(crate) fn clear(&mut self) {
        self.text.clear();
        self.values.clear();
        self.omitted.clear();
        self.problem = None;
    }

    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = Option<&str>> + DoubleEndedIterator {
        self.values.iter().map(|range| range.clone().map(|range| &self.text[range]))
    }

    pub(crate) fn value(&self, index: usize) -> Option<&str> {
        self.values[index].clone().map(|range| &self.text[range])
    }

    pub(crate) fn check(&self) -> Result<()> {
        self.problem.as_ref().map_or(Ok(()), |problem| Err(Error::BadRow(problem.clone())))
    }

    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>() + self.text.len() + size_of_val(self.values.as_slice())
    }

    /// Like [`Row::memory`], but includes the unused part of the buffers.
    pub(crate) fn allocated(&self) -> usize {
        size_of::<Self>() + self.text.capacity() + self.values.capacity() * size_of::<Option<Range<usize>>>()
    }

    /// Drops all but the first values.
    pub(crate) fn truncate(&mut self, length: usize) {
        self.values.truncate(length);
    }

    pub(crate) fn push_null(&mut self) {
        self.values.push(None);
    }

    pub(crate) fn push_optional(&mut self, value: Option<&str>) {
        match value {
            Some(text) => self.push(text),
            None => self.push_null(),
        }
    }

    pub(crate) fn push_omitted(&mut self) {
        self.omitted.push(self.values.len());
        self.push_null();
    }

    /// Adds the value that `append` writes.
    pub(crate) fn push_with(&mut self, append: impl FnOnce(&mut String)) {
        let start = self.text.len();
        append(&mut self.text);
        self.values.push(Some(start..self.text.len()));
    }

    #[inline]
    pub(crate) fn push(&mut self, value: &str) {
        self.push_with(|text| text.push_str(value));
    }

    pub(crate) fn push_display(&mut self, value: impl Display) {
        self.push_with(|text| write!(text, "{value}").expect("a string takes any text"));
    }

    pub(crate) fn push_decimal(&mut self, units: i128, scale: usize) {
        self.push_display(Scaled { units, scale });
    }

    pub(crate) fn push_float(&mut self, value: impl Into<f64> + Debug + Copy) {
        match value.into() {
            f64::INFINITY => self.push("Infinity"),
            f64::NEG_INFINITY => self.push("-Infinity"),
            _ => self.push_display(format_args!("{value:?}")),
        }
    }

    pub(crate) fn push_bytes(&mut self, bytes: &[u8]) {
        let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let digits = digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]));
        self.push_with(|text| text.extend("\\x".chars().chain(digits)));
    }

    pub(crate) fn push_utf8(&mut self, bytes: &[u8]) {
        match str::from_utf8(bytes) {
            Ok(text) => self.push(text),
            Err(_) => {
                self.push_bytes(bytes);
                self.blame("is not valid UTF-8");
            }
        }
    }

    /// Marks the row as bad because of its last value.
    pub(crate) fn blame(&mut self, problem: &str) {
        self.problem = Some(format!("the value in column {} {problem}", self.values.len()));
    }
}

/// Decodes the text of [`Type::Bytes`].
pub(crate) fn bytes(text: &str) -> Option<impl Iterator<Item = u8>> {
    let digits = text.strip_prefix("\\x")?.as_bytes();
    let value = |digit: u8| (digit & 15) + 9 * (digit >> 6);
    let is_valid = digits.len() % 2 == 0 && digits.iter().all(u8::is_ascii_hexdigit);
    is_valid.then(|| digits.chunks(2).map(move |pair| (value(pair[0]) << 4) | value(pair[1])))
}
