//! Parquet with flat columns.

mod read;
mod write;

pub(super) use read::reader;
pub(super) use write::writer;
