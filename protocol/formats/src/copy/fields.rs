//! The payload of a copy, as it is written.

use super::added::{self, Added};
use super::options::{DeleteMax, Deleted, Existing, Layout, Mode, SkipReason, Verify};
use crate::bandwidth::BandwidthFields;
use crate::cursor::{CursorFields, Lookback};
use crate::description::types::{self, either, json, like, list, map, one_or_more, plain};
use crate::filter::{FilterFields, Moment};
use crate::format::FormatFields;
use crate::written::syntax::{
    choice_or_first, count, custom, flag, flattened, identifier, name, nested, number, parsed,
};
use crate::written::{Answer, Input, Parsed, Templated};
use crate::{path, record, schema};
use relais_protocol::size::parse_bytes;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// An end of a copy of files.
pub(super) const FILES: &str = "files";
/// The files that a load reads, or an export writes.
pub(super) const ROW_FILES: &str = "row files";
pub(super) const DATABASE: &str = "database";

const SKIP_REASONS: [(&str, SkipReason); 4] = [
    ("missing", SkipReason::Missing),
    ("forbidden", SkipReason::Forbidden),
    ("changed", SkipReason::Changed),
    ("bad_name", SkipReason::BadName),
];

record! {
    /// The payload of a copy.
    pub struct CopyFields {
        /// The source.
        from: SourceFields = nested::<SourceFields>().required(),
        /// The destination.
        to: TargetFields = nested::<TargetFields>().required(),
        /// The name of an incremental copy's cursor, and when it advances.
        cursor: CursorFields = nested::<CursorFields>(),
        /// `sync` also deletes extra files from the destination, `move` deletes the source files, and `check` only compares.
        mode: Templated<Mode> =
            choice_or_first(&[("copy", Mode::Copy), ("sync", Mode::Sync), ("move", Mode::Move), ("check", Mode::Check)]),
        /// What to do if a file already exists at the destination.
        existing: Templated<Existing> = choice_or_first(&[
            ("update", Existing::Update),
            ("skip", Existing::Skip),
            ("overwrite", Existing::Overwrite),
            ("refuse", Existing::Refuse),
        ]),
        /// How each copied file is verified.
        verify: Templated<Verify> =
            choice_or_first(&[("checksum", Verify::Checksum), ("read_back", Verify::ReadBack), ("size", Verify::Size)]),
        /// Whether to keep the folder structure, flatten it, or merge all files into one.
        layout: Templated<Layout> =
            choice_or_first(&[("keep", Layout::Keep), ("flatten", Layout::Flatten), ("merge", Layout::Merge)]),
        /// Which per-file errors to skip instead of failing the job.
        skip: SkipFields = nested::<SkipFields>(),
        /// Safeguards that apply when `sync` deletes files.
        delete: DeleteFields = nested::<DeleteFields>(),
        /// Resource limits for the copy.
        limits: LimitFields = nested::<LimitFields>(),
        /// The number of jobs to spread the files across.
        shards: Templated<u32> = number(1..=256).or(1),
        /// Reports what the job would do without changing anything.
        dry_run: Templated<bool> = flag(),
    }
}

impl CopyFields {
    /// Returns the pointer of a field of a load from files that the previous release would reject.
    #[must_use]
    pub fn newer_load_field(&self) -> Option<&'static str> {
        if self.to.add_columns.is_given() {
            return Some("/to/add_columns");
        }
        let reads_files =
            self.to.end.table.is_given() && !self.from.end.table.is_given() && !self.from.query.is_given();
        (reads_files && self.from.format.is_newer(&self.from.end.path.as_written())).then_some("/from/format")
    }

    /// Returns whether the copy continues where its last success ended.
    #[must_use]
    pub fn is_incremental(&self) -> Answer {
        if self.from.since.is_given() { Answer::Yes } else { self.from.filter.modified.since.is(&Moment::LastSuccess) }
    }
}

record! {
    /// The fields that a source and a destination share.
    pub struct EndFields {
        /// The storage or database connection.
        connection: Templated<String> = name(),
        /// A path within the connection, on the node, or among the run's artifacts.
        path: Templated<String> = parsed(types::text(), any_text),
        /// The table, as `orders`, `sales.orders` or `[sales, orders]`.
        table: Templated<Vec<String>> = custom(one_or_more(), Input::table_name).only_for(&[DATABASE]),
        /// A workflow sets this if the path is among the run's artifacts.
        kept: Templated<bool> = flag().only_for(&[FILES, ROW_FILES]).hidden(),
    }
}

record! {
    /// The field `from`.
    pub struct SourceFields {
        /// Where the data is.
        end: EndFields = flattened::<EndFields>(),
        /// Which files count.
        filter: FilterFields = flattened::<FilterFields>().only_for(&[FILES, ROW_FILES]),
        /// The URL of a file or directory on a web server.
        url: Templated<String> = parsed(types::text(), path::url).only_for(&[FILES, ROW_FILES]),
        /// A SELECT statement to use instead of `table`.
        query: Templated<String> = parsed(types::text(), query).only_for(&[DATABASE]),
        /// Values for the query's named parameters, such as `:day`.
        params: Templated<Map<String, Value>> = custom(map(json()), Input::object).only_for(&[DATABASE]),
        /// The format of the data files. By default, it is inferred from the file extension.
        format: FormatFields =
            nested::<FormatFields>().described_as(FormatFields::describe_for(false)).only_for(&[ROW_FILES]),
        /// Reads the rows in parallel.
        split: SplitFields = nested::<SplitFields>().only_for(&[DATABASE]),
        /// Reads only rows that are new since the previous run.
        since: SinceFields = nested::<SinceFields>().only_for(&[DATABASE]),
    }
}

record! {
    /// The field `from.split`.
    pub struct SplitFields {
        /// The column used to split the rows into ranges, which are read in parallel.
        column: Templated<String> = identifier().required(),
        /// The number of ranges.
        parts: Templated<u32> = number(1..=16).with_default(4),
    }
}

record! {
    /// The field `from.since`.
    pub struct SinceFields {
        /// The column used to detect rows added since the previous run.
        column: Templated<String> = identifier().required(),
        // A copy starts over if this changes, so YAML must leave a number as a number.
        /// The starting value. The first run reads only rows with a greater value.
        after: Templated<String> = parsed(json(), any_text),
        /// How far back to re-read, so that rows committed late aren't missed. Use a duration such as `10m`, or a number for an
        /// integer column.
        lookback: Templated<Lookback> = parsed(either(vec![types::count(), plain("string")]), Lookback::parse),
    }
}

record! {
    /// The field `to`.
    pub struct TargetFields {
        /// Where the data goes.
        end: EndFields = flattened::<EndFields>(),
        /// The format of the data files. By default, it is inferred from the file extension.
        format: FormatFields =
            nested::<FormatFields>().described_as(FormatFields::describe_for(true)).only_for(&[ROW_FILES]),
        /// Creates the table if it doesn't exist.
        create: Templated<bool> = flag().only_for(&[DATABASE]),
        /// Replaces the table's existing rows.
        replace: Templated<bool> = flag().only_for(&[DATABASE]),
        /// The key columns used to match existing rows and update them.
        upsert: Templated<Vec<String>> = custom(one_or_more(), key).or(Vec::new()).only_for(&[DATABASE]),
        /// What an `upsert` from a database does with rows that the source no longer has. `mark` sets their column
        /// `relais_deleted_at`.
        deleted: Templated<Deleted> =
            choice_or_first(&[("keep", Deleted::Keep), ("remove", Deleted::Remove), ("mark", Deleted::Mark)])
                .only_for(&[DATABASE]),
        /// Lets `replace` accept a source without rows, and lets `deleted` affect half of the table or more.
        allow_empty: Templated<bool> = flag().only_for(&[DATABASE]),
        /// Maps source column names to destination column names. Use `null` to omit a column.
        columns: Templated<BTreeMap<String, Option<String>>> =
            custom(map(either(vec![types::text(), plain("null")])), columns).or(BTreeMap::new()).only_for(&[DATABASE]),
        /// Columns to fill in every row that is loaded from a file: with a constant, `{from: file_name}` or `{from: load_time}`.
        add_columns: Templated<Vec<(String, Added)>> =
            custom(added::description(), added::read).or(Vec::new()).only_for(&[DATABASE]),
        /// The folder for rows that can't be copied. If omitted, any bad row fails the job.
        bad_rows: Templated<String> = parsed(types::text(), any_text).only_for(&[ROW_FILES, DATABASE]),
        /// The maximum number of bad rows before the job fails. By default, the job fails only if every row is bad.
        max_bad_rows: Templated<u32> = count(0).only_for(&[ROW_FILES, DATABASE]),
        /// Allows lossy conversions, such as rounding a value or exporting an unsupported column type as text.
        allow_inexact: Templated<bool> = flag().only_for(&[ROW_FILES, DATABASE]),
    }
}

record! {
    /// The field `skip`.
    pub struct SkipFields {
        /// The errors that cause a file to be skipped.
        when: Templated<Vec<SkipReason>> = custom(list(types::choice(&SKIP_REASONS.map(|(word, _)| word))), |reasons| {
            reasons.list(|reason| reason.choice(&SKIP_REASONS))
        })
        .or(Vec::new()),
        /// The maximum number of files that each shard can skip; unlimited by default.
        max: Templated<u32> = count(0),
    }
}

record! {
    /// The field `delete`.
    pub struct DeleteFields {
        /// The maximum number of files to delete, as a count such as `100` or as a percentage; `50%` by default.
        max: Templated<DeleteMax> =
            parsed(either(vec![types::count(), plain("string")]), delete_max).or(DeleteMax::Percent(50.0)),
        /// Moves files to this folder inside the destination instead of deleting them.
        keep_in: Templated<String> = parsed(types::text(), trash_folder),
        /// Whether to sync even if the source is empty. Doing so deletes everything at the destination.
        allow_empty_source: Templated<bool> = flag(),
    }
}

record! {
    /// The field `limits`.
    pub struct LimitFields {
        /// The number of files that each shard copies concurrently.
        files: Templated<u32> = number(1..=64).with_default(16),
        /// The memory limit per shard; 192MiB by default.
        memory: Templated<u64> = parsed(like::<schema::Size>(), memory).or(192 << 20),
        /// The bandwidth of all shards together.
        rate: BandwidthFields = flattened::<BandwidthFields>(),
    }
}

/// What is valid here depends on other fields.
fn any_text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

fn delete_max(text: &str) -> Result<DeleteMax, String> {
    let max = match text.strip_suffix('%') {
        Some(share) => share.trim().parse().ok().filter(|n| (0.0..=100.0).contains(n)).map(DeleteMax::Percent),
        None => text.parse().ok().map(DeleteMax::Files),
    };
    max.ok_or_else(|| format!("{text:?} is not a file count or a percentage; use a value like 100 or \"5%\""))
}

fn trash_folder(text: &str) -> Result<String, String> {
    match text.split('/').next() {
        Some(first) if !first.is_empty() && !first.contains('{') => path::relative(text),
        _ => Err("the path must start with a fixed directory inside the destination, like .trash/{date}".to_owned()),
    }
}

fn memory(text: &str) -> Result<u64, String> {
    match parse_bytes(text).map_err(|problem| format!("{text:?} {problem}"))? {
        bytes if (96 << 20..=64 << 30).contains(&bytes) => Ok(bytes),
        _ => Err("the memory limit must be between 96MiB and 64GiB".to_owned()),
    }
}

fn columns(field: &Input) -> Parsed<BTreeMap<String, Option<String>>> {
    field.require_map()?;
    field.members().map(|column| Ok((column.name().to_owned(), column.given(Input::identifier)?))).collect()
}

fn key(field: &Input) -> Parsed<Vec<String>> {
    let names = if field.json().is_list() { field.list(Input::identifier)? } else { vec![field.identifier()?] };
    if names.is_empty() {
        return Err(field.invalid("the key is empty; list the columns of a primary key or a unique index"));
    }
    Ok(names)
}

fn query(text: &str) -> Result<String, String> {
    let query = text.trim_end_matches(|c: char| c == ';' || c.is_whitespace());
    if query.is_empty() || query.contains('\0') {
        return Err("the query is empty or contains a NUL character; provide one SELECT statement".to_owned());
    }
    Ok(query.to_owned())
}
