//! Reads a few rows of each column at a time, so a large row group needs no more memory than a small one.

use crate::error::{Error, Result};
use crate::format::Reader;
use crate::row::{self, Column, Row, Type};
use crate::time::{DAY, MICROSECOND_DIGITS, Moment};
use parquet::basic::{Compression, ConvertedType, LogicalType, TimeUnit, Type as Physical};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::{DataType, Int96};
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::schema::types::ColumnDescriptor;
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The values of a batch keep their pages in memory, so batches are small.
const BATCH_ROWS: usize = 32;
const JULIAN_DAY_OF_1970: i64 = 2_440_588;

/// What the stored numbers or bytes of a column stand for.
#[derive(Clone, Copy)]
enum Meaning {
    Plain,
    Text,
    Uuid,
    Unsigned,
    Decimal { scale: usize },
    Date,
    Time { per_second: i64 },
    Timestamp { per_second: i64, has_zone: bool },
}

/// Adds the next value of a column to a row.
type Cursor = Box<dyn FnMut(&mut Row) -> ParquetResult<()> + Send>;

struct ParquetReader {
    file: SerializedFileReader<File>,
    columns: Vec<Column>,
    /// For each of those columns, its place in the file and its meaning.
    meanings: Vec<(usize, Meaning)>,
    cursors: Vec<Cursor>,
    next_group: usize,
    left_in_group: i64,
    rows: u64,
}

/// Describes the errors of the library, which panics on some damaged files.
fn guarded<T>(work: impl FnOnce() -> ParquetResult<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(ParquetError::General("a page is corrupt".to_owned())))
        .map_err(|error| Error::Fatal(format!("the file is not valid Parquet ({error}); check that it is complete")))
}

pub(crate) fn reader(table: &[Column], file: File) -> Result<Box<dyn Reader>> {
    let file = guarded(|| SerializedFileReader::new(file))?;
    let mut chunks = file.metadata().row_groups().iter().flat_map(|group| group.columns());
    if chunks.any(|chunk| matches!(chunk.compression(), Compression::LZO | Compression::BROTLI(_))) {
        return Err(Error::Fatal("the file's compression is not supported; use zstd, snappy, gzip or lz4".to_owned()));
    }
    let (mut columns, mut meanings) = (Vec::new(), Vec::new());
    for (index, field) in file.metadata().file_metadata().schema_descr().columns().iter().enumerate() {
        let name = &field.path().parts()[0];
        let column = row::find(table, name)?;
        if column.kind == Type::LeftOut {
            continue;
        }
        let meaning = meaning(field, &column.kind).ok_or_else(|| {
            Error::Fatal(format!(
                "the column {name:?} is nested or has an unsupported type; write it as text, or exclude it with `columns`"
            ))
        })?;
        meanings.push((index, meaning));
        columns.push(column.clone());
    }
    Ok(Box::new(ParquetReader { file, columns, meanings, cursors: vec![], next_group: 0, left_in_group: 0, rows: 0 }))
}

/// Returns the columns of a file with the types that hold their values. One that can't be read is [`Type::Unknown`].
pub(crate) fn columns(file: File) -> Result<Vec<Column>> {
    let file = guarded(|| SerializedFileReader::new(file))?;
    let fields = file.metadata().file_metadata().schema_descr().columns().iter();
    let mut columns: Vec<Column> =
        fields.map(|field| Column { name: field.path().parts()[0].clone(), kind: kind(field) }).collect();
    columns.dedup_by(|one, other| one.kind == Type::Unknown && one.name == other.name);
    Ok(columns)
}

fn kind(field: &ColumnDescriptor) -> Type {
    let is_uuid = matches!(field.logical_type_ref(), Some(LogicalType::Uuid));
    let Some(meaning) = meaning(field, if is_uuid { &Type::Text } else { &Type::Bytes }) else { return Type::Unknown };
    let digits = |per_second: i64| per_second.ilog10().max(MICROSECOND_DIGITS);
    match (meaning, field.physical_type()) {
        (Meaning::Text | Meaning::Uuid, _) => Type::Text,
        (Meaning::Decimal { scale }, _) => Type::Decimal { precision: field.type_precision(), scale: scale as i32 },
        (Meaning::Date, _) => Type::Date,
        (Meaning::Time { per_second }, _) => Type::Time { digits: digits(per_second) },
        (Meaning::Timestamp { per_second, has_zone }, _) => Type::Timestamp { digits: digits(per_second), has_zone },
        (Meaning::Unsigned, Physical::INT64) => Type::Uint64,
        (Meaning::Unsigned, _) | (_, Physical::INT64) => Type::Int64,
        (_, Physical::INT96) => Type::Timestamp { digits: 9, has_zone: false },
        (_, Physical::BOOLEAN) => Type::Bool,
        (_, Physical::INT32) => Type::Int32,
        (_, Physical::FLOAT) => Type::Float32,
        (_, Physical::DOUBLE) => Type::Float64,
        (_, Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY) => Type::Bytes,
    }
}

fn meaning(field: &ColumnDescriptor, target: &Type) -> Option<Meaning> {
    use ConvertedType as C;
    let ticks = |unit: &TimeUnit| match unit {
        TimeUnit::MILLIS => 1_000,
        TimeUnit::MICROS => 1_000_000,
        TimeUnit::NANOS => 1_000_000_000,
    };
    Some(match (field.logical_type_ref(), field.converted_type()) {
        _ if field.max_rep_level() > 0 || field.path().parts().len() > 1 => return None,
        (Some(LogicalType::Time(time)), _) => Meaning::Time { per_second: ticks(&time.unit) },
        (Some(LogicalType::Timestamp(time)), _) => {
            Meaning::Timestamp { per_second: ticks(&time.unit), has_zone: time.is_adjusted_to_u_t_c }
        }
        (Some(LogicalType::Uuid), _) if *target != Type::Bytes => Meaning::Uuid,
        (_, C::UTF8 | C::ENUM | C::JSON) => Meaning::Text,
        (_, C::DECIMAL) if field.type_precision() <= 38 => Meaning::Decimal { scale: field.type_scale() as usize },
        (_, C::DATE) => Meaning::Date,
        (_, C::TIME_MILLIS) => Meaning::Time { per_second: 1_000 },
        (_, C::TIME_MICROS) => Meaning::Time { per_second: 1_000_000 },
        (_, C::TIMESTAMP_MILLIS) => Meaning::Timestamp { per_second: 1_000, has_zone: true },
        (_, C::TIMESTAMP_MICROS) => Meaning::Timestamp { per_second: 1_000_000, has_zone: true },
        (_, C::UINT_8 | C::UINT_16 | C::UINT_32 | C::UINT_64) => Meaning::Unsigned,
        (_, C::INT_8 | C::INT_16 | C::INT_32 | C::INT_64) => Meaning::Plain,
        // Old writers don't mark their strings.
        (None, C::NONE) if *target != Type::Bytes => Meaning::Text,
        (None | Some(LogicalType::Unknown | LogicalType::Uuid), C::NONE) => Meaning::Plain,
        _ => return None,
    })
}

fn cursor(reader: ColumnReader, meaning: Meaning, target: &Type) -> Cursor {
    match reader {
        ColumnReader::BoolColumnReader(reader) => each(reader, |value, row| row.push_display(value)),
        ColumnReader::Int32ColumnReader(reader) if matches!(meaning, Meaning::Unsigned) => {
            each(reader, |value, row| row.push_display(value.cast_unsigned()))
        }
        ColumnReader::Int32ColumnReader(reader) => {
            each(reader, move |value, row| integer((*value).into(), meaning, row))
        }
        ColumnReader::Int64ColumnReader(reader) => each(reader, move |value, row| integer(*value, meaning, row)),
        ColumnReader::Int96ColumnReader(reader) => each(reader, old_timestamp),
        ColumnReader::FloatColumnReader(reader) if *target == Type::Float64 => {
            each(reader, |value, row| row.push_float(f64::from(*value)))
        }
        ColumnReader::FloatColumnReader(reader) => each(reader, |value, row| row.push_float(*value)),
        ColumnReader::DoubleColumnReader(reader) => each(reader, |value, row| row.push_float(*value)),
        ColumnReader::ByteArrayColumnReader(reader) => {
            each(reader, move |value, row| bytes(value.data(), meaning, row))
        }
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            each(reader, move |value, row| bytes(value.data(), meaning, row))
        }
    }
}

fn each<T: DataType>(mut reader: ColumnReaderImpl<T>, push: impl Fn(&T::T, &mut Row) + Send + 'static) -> Cursor {
    let (mut levels, mut values) = (Vec::new(), Vec::new());
    Box::new(move |row| {
        if levels.is_empty() && values.is_empty() {
            reader.read_records(BATCH_ROWS, Some(&mut levels), None, &mut values)?;
            levels.reverse();
            values.reverse();
        }
        // A required column has no levels.
        match levels.pop() {
            Some(0) => row.push_null(),
            _ => push(&values.pop().ok_or_else(|| ParquetError::EOF("a column ends early".to_owned()))?, row),
        }
        Ok(())
    })
}

fn integer(value: i64, meaning: Meaning, row: &mut Row) {
    match meaning {
        Meaning::Unsigned => row.push_display(value.cast_unsigned()),
        Meaning::Decimal { scale } => row.push_decimal(value.into(), scale),
        Meaning::Date => time(Moment::of_ticks(value * DAY, 1), meaning, row),
        Meaning::Time { per_second } | Meaning::Timestamp { per_second, .. } => {
            time(Moment::of_ticks(value, per_second), meaning, row);
        }
        Meaning::Plain | Meaning::Text | Meaning::Uuid => row.push_display(value),
    }
}

fn old_timestamp(value: &Int96, row: &mut Row) {
    let [low, high, day] = [0, 1, 2].map(|index| i64::from(value.data()[index]));
    let mut moment = Moment::of_ticks((high << 32) | low, 1_000_000_000);
    moment.seconds += (day - JULIAN_DAY_OF_1970) * DAY;
    time(moment, Meaning::Plain, row);
}

fn time(moment: Moment, meaning: Meaning, row: &mut Row) {
    match (moment.civil(), meaning) {
        (Some(civil), Meaning::Date) => row.push_display(civil.0.date()),
        (Some(civil), Meaning::Time { .. }) if (0..DAY).contains(&moment.seconds) => row.push_display(civil.0.time()),
        (None, _) | (_, Meaning::Time { .. }) => {
            row.push_display(format_args!("{} seconds", moment.seconds));
            row.blame("is out of range for a date or time");
        }
        (Some(civil), Meaning::Timestamp { has_zone: true, .. }) => row.push_display(format_args!("{civil}+00")),
        (Some(civil), _) => row.push_display(civil),
    }
}

fn bytes(value: &[u8], meaning: Meaning, row: &mut Row) {
    let number = |start: i128, bytes: &[u8]| bytes.iter().fold(start, |sum, byte| (sum << 8) | i128::from(*byte));
    match meaning {
        Meaning::Text => row.push_utf8(value),
        Meaning::Decimal { scale } => row.push_decimal(number(-i128::from(value.first() >= Some(&0x80)), value), scale),
        Meaning::Uuid => {
            let [a, b, c, d, e] = [0..4, 4..6, 6..8, 8..10, 10..16].map(|range| number(0, &value[range]));
            row.push_display(format_args!("{a:08x}-{b:04x}-{c:04x}-{d:04x}-{e:012x}"));
        }
        _ => row.push_bytes(value),
    }
}

impl Reader for ParquetReader {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn read(&mut self, row: &mut Row) -> Result<Option<u64>> {
        guarded(|| {
            while self.left_in_group <= 0 {
                if self.next_group == self.file.num_row_groups() {
                    return Ok(None);
                }
                let group = self.file.get_row_group(self.next_group)?;
                self.cursors.clear();
                for ((index, meaning), column) in self.meanings.iter().zip(&self.columns) {
                    self.cursors.push(cursor(group.get_column_reader(*index)?, *meaning, &column.kind));
                }
                self.left_in_group = group.metadata().num_rows();
                self.next_group += 1;
            }
            row.clear();
            self.cursors.iter_mut().try_for_each(|cursor| cursor(row))?;
            self.left_in_group -= 1;
            self.rows += 1;
            Ok(Some(self.rows))
        })
    }
}
