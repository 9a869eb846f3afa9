//! Converts between the rows of databases and local files. The engine moves those files.
//!
//! A [`database`] and a [`mod@format`] exchange each [`row`] as text. An [`Exporter`] and a [`Loader`] connect the two,
//! and [`Between`] connects two databases.
//! All functions block, so call them on a thread that may block.

#![cfg_attr(
    not(all(
        feature = "postgres",
        feature = "mysql",
        feature = "mssql",
        feature = "sqlite",
        feature = "parquet",
        feature = "xlsx"
    )),
    allow(dead_code, reason = "the databases and formats share code, and each one uses a part of it")
)]

mod answer;
mod between;
mod check;
mod compare;
mod database;
mod error;
mod export;
mod format;
mod load;
mod number;
mod outbox;
mod position;
mod row;
mod script;
mod selection;
mod tally;
mod time;
mod verify;

pub use between::{Between, Outcome, RowCursor};
pub use check::check;
pub use database::Login;
pub use error::{Error, Result};
pub use export::{Exporter, PartFile, RowRange, position_name};
pub use load::{Delivery, LoadJob, Loader, NewTable, StampCheck, known_files};
pub use outbox::OutboxTable;
pub use script::{Script, Stopper};
pub use tally::Tally;
pub use verify::Verification;
