//! Reads and writes files of rows.

mod csv;
mod guess;
mod json_items;
mod lines;
mod ndjson;
mod packing;
#[cfg(feature = "parquet")]
mod parquet;
#[cfg(feature = "xlsx")]
mod xlsx;

use crate::error::Result;
use crate::row::{Column, Row};
use packing::Packer;
use relais_formats::{FileType, Format, TableCopy};
use std::fs::File;

/// The size from which a file is full.
const FILE_BYTES: u64 = 128 << 20;

pub(crate) trait Writer {
    /// Writes a row. After a bad row, the file is as it was before.
    fn write(&mut self, row: &Row) -> Result<()>;
    /// Returns whether the next row should go into a new file.
    fn is_full(&self) -> bool;
    /// Describes what the file lost of the rows written so far.
    fn loss(&self) -> Option<&'static str> {
        None
    }
    fn finish(self: Box<Self>) -> Result<File>;
}

pub(crate) trait Reader: Send {
    /// Returns the column of the table for each value of a row.
    fn columns(&self) -> &[Column];
    /// Reads the next row. Returns the number of its line, or `None` at the end.
    fn read(&mut self, row: &mut Row) -> Result<Option<u64>>;
    /// Returns whether it has passed over a row that has delimiters, but no value.
    fn has_left_out_rows(&self) -> bool {
        false
    }
    /// Returns the reasons why the rows that were read are probably not what the file shows.
    fn doubts(&self) -> Vec<&'static str> {
        Vec::new()
    }
    /// Returns what a person should know about the rows that were read, including the doubts.
    fn warnings(&self) -> Vec<&'static str> {
        Vec::new()
    }
}

/// Begins a file. The writer may hold `memory` bytes of rows.
#[cfg_attr(not(feature = "parquet"), expect(unused_variables, reason = "only Parquet holds rows in memory"))]
pub(crate) fn writer(spec: &TableCopy, columns: &[Column], file: File, memory: usize) -> Result<Box<dyn Writer>> {
    match spec.format.kind {
        FileType::Csv => csv::writer(&spec.format, columns, file),
        FileType::Ndjson => ndjson::writer(&spec.format, columns, file),
        #[cfg(feature = "parquet")]
        FileType::Parquet => parquet::writer(spec, columns, file, memory),
        #[cfg(not(feature = "parquet"))]
        FileType::Parquet => Err(crate::Error::not_built("parquet")),
        FileType::Json => Err(crate::Error::Fatal("an export can't write a JSON array; use ndjson".to_owned())),
        FileType::Xlsx => Err(crate::Error::Fatal("an export can't write Excel workbooks; use csv".to_owned())),
    }
}

/// Opens a file whose rows go into a table with these columns. If that takes long, it calls `keep_alive` often.
pub(crate) fn reader(
    format: &Format,
    table: &[Column],
    file: File,
    keep_alive: &mut dyn FnMut() -> Result<()>,
) -> Result<Box<dyn Reader>> {
    match format.kind {
        FileType::Csv => csv::reader(format, table, file),
        FileType::Json | FileType::Ndjson => ndjson::reader(format, table, file, keep_alive),
        #[cfg(feature = "parquet")]
        FileType::Parquet => parquet::reader(table, file),
        #[cfg(not(feature = "parquet"))]
        FileType::Parquet => Err(crate::Error::not_built("parquet")),
        #[cfg(feature = "xlsx")]
        FileType::Xlsx => xlsx::reader(format, table, file, keep_alive),
        #[cfg(not(feature = "xlsx"))]
        FileType::Xlsx => Err(crate::Error::not_built("xlsx")),
    }
}

/// Returns the columns of a file, with the types that a new table needs for them.
pub(crate) fn columns(format: &Format, file: File) -> Result<Vec<Column>> {
    match format.kind {
        #[cfg(feature = "parquet")]
        FileType::Parquet => parquet::columns(file),
        #[cfg(feature = "xlsx")]
        FileType::Xlsx => xlsx::columns(format, file),
        _ => guess::columns(&mut *reader(format, &[], file, &mut || Ok(()))?, format),
    }
}

/// Writes the line that `encode` appends for each row.
struct LineWriter<F> {
    encode: F,
    file: Packer,
    buffer: Vec<u8>,
    written: u64,
}

impl<F: Fn(&Row, &mut Vec<u8>) + 'static> LineWriter<F> {
    fn boxed(format: &Format, file: File, encode: F) -> Result<Box<dyn Writer>> {
        Ok(Box::new(Self { encode, file: Packer::new(file, format.compression)?, buffer: Vec::new(), written: 0 }))
    }
}

impl<F: Fn(&Row, &mut Vec<u8>)> Writer for LineWriter<F> {
    fn write(&mut self, row: &Row) -> Result<()> {
        (self.encode)(row, &mut self.buffer);
        self.buffer.push(b'\n');
        if self.buffer.len() >= 128 << 10 {
            self.file.write(&self.buffer)?;
            self.written += self.buffer.len() as u64;
            self.buffer.clear();
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.written >= FILE_BYTES
    }

    fn finish(mut self: Box<Self>) -> Result<File> {
        self.file.write(&self.buffer)?;
        Ok(self.file.finish()?)
    }
}
