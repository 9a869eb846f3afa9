//! Parquet with flat columns.

mod read;
mod write;

pub(super) use read::{columns, reader};
pub(super) use write::writer;
