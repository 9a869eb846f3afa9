//! The features that only SQL Server has. The tests in `tables` and `sql` run on it, too.

mod connections;
mod default_database;
mod exports;
mod loads;
mod mock;
mod rare_answers;
mod scripts;
mod types;
