//! Collects rows by column, and writes a row group whenever they fill their memory.

use crate::error::{Error, Result};
use crate::format::{FILE_BYTES, Writer};
use crate::number::Number;
use crate::row::{self, Column, Row, Type};
use crate::time::{DAY, Moment};
use bytes::Bytes;
use parquet::basic::{self, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type as Schema;
use relais_formats::{Compression, TableCopy};
use std::fs::File;
use std::sync::Arc;

/// The most digits of a decimal in 8 and in 16 bytes.
const SHORT_DIGITS: i32 = 18;
const LONG_DIGITS: i32 = 38;
/// A column with more distinct values than fit here gains little from a dictionary, which costs much time.
const DICTIONARY_BYTES: usize = 64 << 10;
/// About the memory that the footer needs for a column of a row group.
const FOOTER_BYTES: usize = 1 << 10;
/// The last second of the year 9999 stands for "never", as in every system-versioned table, so its digits mean nothing.
const END_OF_TIME: i64 = 253_402_300_799;
const DIGIT_DROPPED: &str = "times would be truncated to microseconds, because Spark can't read nanoseconds in Parquet; cast the \
    column to text to keep the seventh decimal place, or set `allow_inexact` to accept the loss";

struct ParquetWriter {
    file: SerializedFileWriter<File>,
    buffers: Vec<Buffer>,
    used: usize,
    memory: usize,
    allow_inexact: bool,
}

/// The values of a column in the next row group.
struct Buffer {
    column: Column,
    /// 1 for each value, and 0 for each NULL.
    levels: Vec<i16>,
    /// For each value: the number, the bits of the float, or the length in `bytes`.
    words: Vec<i64>,
    bytes: Vec<u8>,
    has_dropped_digit: bool,
}

fn failed(error: ParquetError) -> Error {
    std::io::Error::other(error).into()
}

pub(crate) fn writer(spec: &TableCopy, columns: &[Column], file: File, memory: usize) -> Result<Box<dyn Writer>> {
    let buffer = |column| {
        Ok(Buffer {
            column: storable(column, spec.allow_inexact)?,
            levels: vec![],
            words: vec![],
            bytes: vec![],
            has_dropped_digit: false,
        })
    };
    let buffers: Vec<Buffer> = columns.iter().map(buffer).collect::<Result<_>>()?;
    let fields: ParquetResult<_> = buffers.iter().map(|buffer| field(&buffer.column).map(Arc::new)).collect();
    let schema = Schema::group_type_builder("schema").with_fields(fields.map_err(failed)?).build().map_err(failed)?;
    let properties = WriterProperties::builder()
        .set_dictionary_page_size_limit(DICTIONARY_BYTES)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_compression(match spec.format.compression {
            Compression::Zstd => basic::Compression::ZSTD(basic::ZstdLevel::default()),
            Compression::Snappy => basic::Compression::SNAPPY,
            Compression::Gzip => basic::Compression::GZIP(basic::GzipLevel::default()),
            Compression::Lz4 => basic::Compression::LZ4_RAW,
            Compression::None => basic::Compression::UNCOMPRESSED,
        });
    let file = SerializedFileWriter::new(file, Arc::new(schema), Arc::new(properties.build())).map_err(failed)?;
    Ok(Box::new(ParquetWriter { file, buffers, used: 0, memory, allow_inexact: spec.allow_inexact }))
}

/// Refuses a column whose type Parquet does not have, or turns it into text.
fn storable(column: &Column, allow_inexact: bool) -> Result<Column> {
    let kind = match &column.kind {
        Type::Decimal { precision, scale } if *precision > LONG_DIGITS || !(0..=*precision).contains(scale) => {
            format!("decimal({precision}, {scale})")
        }
        Type::Numeric | Type::IntegerOrFloat => "numeric without a precision".to_owned(),
        Type::Other(name) => name.clone(),
        _ => return Ok(column.clone()),
    };
    allow_inexact.then(|| Column { name: column.name.clone(), kind: Type::Text }).ok_or_else(|| {
        Error::Fatal(format!(
            "the column {:?} ({kind}) has no equivalent type in Parquet; cast it in a query, or set `allow_inexact` to \
             write it as text",
            column.name
        ))
    })
}

fn field(column: &Column) -> ParquetResult<Schema> {
    let plain = |physical| Schema::primitive_type_builder(&column.name, physical).with_repetition(Repetition::OPTIONAL);
    let typed = |physical, logical| plain(physical).with_logical_type(Some(logical));
    // Spark rejects nanoseconds, and they reach only the years 1678 to 2261.
    let unit = TimeUnit::MICROS;
    let field = match column.kind {
        Type::Bool => plain(Physical::BOOLEAN),
        Type::Int32 => plain(Physical::INT32),
        Type::Int64 => plain(Physical::INT64),
        Type::Uint64 => typed(Physical::INT64, LogicalType::integer(64, false)),
        Type::Float32 => plain(Physical::FLOAT),
        Type::Float64 => plain(Physical::DOUBLE),
        Type::Decimal { precision, scale } => {
            let logical = LogicalType::decimal(scale, precision);
            let field = match precision {
                ..=SHORT_DIGITS => typed(Physical::INT64, logical),
                _ => typed(Physical::FIXED_LEN_BYTE_ARRAY, logical).with_length(16),
            };
            field.with_precision(precision).with_scale(scale)
        }
        Type::Date => typed(Physical::INT32, LogicalType::Date),
        Type::Time { .. } => typed(Physical::INT64, LogicalType::time(false, unit)),
        Type::Timestamp { has_zone, .. } => typed(Physical::INT64, LogicalType::timestamp(has_zone, unit)),
        Type::Bytes => plain(Physical::BYTE_ARRAY),
        Type::Text
        | Type::Numeric
        | Type::IntegerOrFloat
        | Type::Other(_)
        | Type::Guarded(_)
        | Type::LeftOut
        | Type::Unknown
        | Type::Native(_) => typed(Physical::BYTE_ARRAY, LogicalType::String),
    };
    field.build()
}

impl Buffer {
    /// Adds a value, unless it does not fit. Returns the memory that it takes.
    fn push(&mut self, value: Option<&str>) -> Option<usize> {
        let before = self.bytes.len();
        if let Some(text) = value {
            let word = self.encode(text)?;
            self.words.push(word);
        }
        self.levels.push(value.is_some().into());
        Some(size_of::<i16>() + size_of::<i64>() + self.bytes.len() - before)
    }

    fn encode(&mut self, text: &str) -> Option<i64> {
        let before = self.bytes.len();
        match self.column.kind {
            Type::Bool => return Some((text == "true").into()),
            Type::Int32 => return text.parse::<i32>().ok().map(i64::from),
            Type::Int64 => return text.parse().ok(),
            Type::Uint64 => return text.parse().ok().map(u64::cast_signed),
            Type::Float32 => return Some(text.parse::<f32>().ok()?.to_bits().into()),
            Type::Float64 => return Some(text.parse::<f64>().ok()?.to_bits().cast_signed()),
            Type::Date => return Some(Moment::parse(text)?.seconds / DAY),
            Type::Time { .. } => return Moment::parse_time(text).map(|time| self.micros(time)),
            Type::Timestamp { .. } => return Moment::parse(text).map(|time| self.micros(time)),
            Type::Decimal { precision: ..=SHORT_DIGITS, scale } => {
                return Number::parse(text)?.scaled(scale)?.try_into().ok();
            }
            Type::Decimal { scale, .. } => self.bytes.extend(Number::parse(text)?.scaled(scale)?.to_be_bytes()),
            Type::Bytes => self.bytes.extend(row::bytes(text)?),
            Type::Text
            | Type::Numeric
            | Type::IntegerOrFloat
            | Type::Other(_)
            | Type::Guarded(_)
            | Type::LeftOut
            | Type::Unknown
            | Type::Native(_) => self.bytes.extend_from_slice(text.as_bytes()),
        }
        Some((self.bytes.len() - before) as i64)
    }

    fn micros(&mut self, time: Moment) -> i64 {
        self.has_dropped_digit |= !time.nanos.is_multiple_of(1_000) && time.seconds != END_OF_TIME;
        time.micros()
    }

    fn pop(&mut self) {
        if self.levels.pop() == Some(1)
            && let Some(length) = self.words.pop()
            && !self.bytes.is_empty()
        {
            self.bytes.truncate(self.bytes.len() - length as usize);
        }
    }

    fn drain(&mut self, writer: &mut ColumnWriter) -> ParquetResult<()> {
        let mut bytes = Bytes::from(std::mem::take(&mut self.bytes));
        let mut take = |length| ByteArray::from(bytes.split_to(length as usize));
        match writer {
            ColumnWriter::BoolColumnWriter(writer) => self.drain_as(writer, |word| word == 1),
            ColumnWriter::Int32ColumnWriter(writer) => self.drain_as(writer, |word| word as i32),
            ColumnWriter::Int64ColumnWriter(writer) => self.drain_as(writer, |word| word),
            ColumnWriter::FloatColumnWriter(writer) => self.drain_as(writer, |word| f32::from_bits(word as u32)),
            ColumnWriter::DoubleColumnWriter(writer) => self.drain_as(writer, |word| f64::from_bits(word as u64)),
            ColumnWriter::ByteArrayColumnWriter(writer) => self.drain_as(writer, take),
            ColumnWriter::FixedLenByteArrayColumnWriter(writer) => self.drain_as(writer, |word| take(word).into()),
            ColumnWriter::Int96ColumnWriter(_) => unreachable!("no field has this type"),
        }
    }

    fn drain_as<T: DataType>(
        &mut self,
        writer: &mut ColumnWriterImpl<T>,
        value: impl FnMut(i64) -> T::T,
    ) -> ParquetResult<()> {
        let (mut values, mut batch) = (self.words.drain(..).map(value), Vec::new());
        for levels in self.levels.chunks(1_024) {
            batch.clear();
            batch.extend(values.by_ref().take(levels.iter().filter(|level| **level == 1).count()));
            writer.write_batch(&batch, Some(levels), None)?;
        }
        self.levels.clear();
        Ok(())
    }
}

impl ParquetWriter {
    fn write_group(&mut self) -> ParquetResult<()> {
        let mut group = self.file.next_row_group()?;
        for buffer in &mut self.buffers {
            let mut column = group.next_column()?.expect("each buffer has a field");
            buffer.drain(column.untyped())?;
            column.close()?;
        }
        self.used = 0;
        group.close().map(drop)
    }
}

impl Writer for ParquetWriter {
    fn write(&mut self, row: &Row) -> Result<()> {
        let mut used = self.used;
        for (index, value) in row.values().enumerate() {
            let Some(memory) = self.buffers[index].push(value) else {
                self.buffers[..index].iter_mut().for_each(Buffer::pop);
                let name = &self.buffers[index].column.name;
                return Err(Error::bad_value(name, value.unwrap_or_default(), "doesn't fit the column's Parquet type"));
            };
            used += memory;
        }
        self.used = used;
        if used >= self.memory { self.write_group().map_err(failed) } else { Ok(()) }
    }

    fn is_full(&self) -> bool {
        let footer = self.file.flushed_row_groups().len() * self.buffers.len() * FOOTER_BYTES;
        self.file.bytes_written() as u64 >= FILE_BYTES || footer >= self.memory / 2
    }

    fn loss(&self) -> Option<&'static str> {
        (!self.allow_inexact && self.buffers.iter().any(|buffer| buffer.has_dropped_digit)).then_some(DIGIT_DROPPED)
    }

    fn finish(mut self: Box<Self>) -> Result<File> {
        if self.used > 0 {
            self.write_group().map_err(failed)?;
        }
        self.file.into_inner().map_err(failed)
    }
}
