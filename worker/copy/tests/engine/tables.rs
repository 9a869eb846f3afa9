//! Copies between databases and files.

mod added_columns;
mod between;
mod changed_columns;
mod connections;
mod deliveries;
mod export_owners;
mod exports;
mod increments;
mod json;
mod loads;
mod lost_rows;
mod months;
mod new_tables;
mod spreadsheets;
mod text_files;
mod types;
mod upserts;
mod verified;
mod windows;
mod workbooks;

use crate::run::{Copy, Ended, Folder};
use crate::servers::databases::Database;
use serde_json::Value;

/// Copies the new rows of `source` into `orders`. The destination stores the cursor, so each call continues the one before.
fn incremental(from: &Database, to: &Database) -> Copy {
    let mut copy = from.copy("source", to, "orders").set("from.since.column", "changed").set("to.create", true);
    copy.task.increments_key = Some("orders".to_owned());
    copy
}

fn upsert(from: &Database, to: &Database) -> Copy {
    incremental(from, to).set("to.upsert", "id")
}

/// Returns the sorted numbers in the first column of all part files.
pub(crate) fn ids(folder: &Folder) -> Vec<u32> {
    let parts = folder.names().into_iter().filter(|name| name.starts_with("part-"));
    let text: String = parts.map(|name| folder.read(&name)).collect();
    let mut ids: Vec<u32> = text.lines().filter_map(|line| line.split(',').next()?.parse().ok()).collect();
    ids.sort_unstable();
    ids
}

pub(crate) fn bad_rows(folder: &Folder, ended: &Ended) -> Vec<Value> {
    let text = folder.read(ended.result["bad_rows_file"].as_str().unwrap());
    let mut rows: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    rows.sort_by_key(|row| row["line"].as_u64());
    rows
}
