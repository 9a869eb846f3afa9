//! The payload of a copy.

use super::model::{Field, Type};
use super::types::{
    choice, either, flag, integer, json, like, list, map, one_or_more, plain, record, text, texts, verbatim,
};
use crate::schema;

pub(super) fn payload() -> Type {
    let mode = choice(&["copy", "sync", "move", "check"]).with("default", "copy");
    let existing = choice(&["update", "skip", "overwrite", "refuse"]).with("default", "update");
    let verify = choice(&["checksum", "read_back", "size"]).with("default", "checksum");
    let layout = choice(&["keep", "flatten", "merge"]).with("default", "keep");

    record(vec![
        Field::new("from", source(), "The source.").required(),
        Field::new("to", target(), "The target.").required(),
        Field::new("cursor", cursor(), "Names the position of an incremental copy, which then outlasts edits."),
        Field::new("mode", mode, "`sync` also deletes in the target, and `move` in the source. `check` only compares."),
        Field::new("existing", existing, "What happens if the target has a file already."),
        Field::new("verify", verify, "How each copied file is verified."),
        Field::new("layout", layout, "Whether the files keep their folders, go into one folder, or become one file."),
        Field::new("skip", skip(), "The problems with single files that don't fail the job."),
        Field::new("delete", delete(), "The guards of `sync`."),
        Field::new("limits", limits(), "What the copy may use."),
        Field::new("shards", integer(1..=256), "The files are spread over so many jobs."),
        Field::new("dry_run", flag(), "The job changes nothing, and reports what it would do."),
    ])
    .named("CopyPayload", "The payload of the kind `copy`, which copies files or rows.")
}

fn cursor() -> Type {
    let after = record(vec![Field::new("after", text(), "The step that merges the data.").required()]);
    let commit = either(vec![choice(&["step", "run"]), after]);
    record(vec![
        Field::new("name", text(), "Identifies the cursor in the whole cluster.").required(),
        Field::new(
            "commit",
            commit,
            "When the cursor moves: with the copy (`step`), at the end of a successful `run`, or `after` a step of the workflow.",
        ),
    ])
}

fn count() -> Type {
    plain("integer").with("minimum", 0)
}

/// Returns the fields that choose the files of a folder.
#[must_use]
pub fn filter() -> Vec<Field> {
    let window = record(vec![
        Field::new("since", plain("string"), "A time, a date, an age such as `24h`, or `last_success`."),
        Field::new("until", plain("string"), "A time, a date, or an age."),
    ]);
    vec![
        Field::new("include", texts(), "Only files that match one of these patterns count."),
        Field::new("exclude", texts(), "Files that match one of these patterns are left out."),
        Field::new("modified", window, "Only files that were modified in this window count."),
    ]
}

fn of_source_and_target() -> Vec<Field> {
    vec![
        Field::new("connection", text(), "The connection of the store or the database."),
        Field::new("path", text(), "The path in the connection, on the node, or among the files of the run."),
        Field::new("table", one_or_more(), "The table, as `orders`, `sales.orders` or `[sales, orders]`."),
    ]
}

fn source() -> Type {
    let split = record(vec![
        Field::new("column", text(), "The column whose ranges are read in parallel.").required(),
        Field::new("parts", integer(1..=16).with("default", 4), "The number of ranges."),
    ]);
    let since = record(vec![
        Field::new("column", text(), "The column that tells new rows from those of earlier runs.").required(),
        // A copy begins anew if this changes, so a number must stay a number.
        Field::new("after", json(), "The first run begins after this value."),
        Field::new(
            "lookback",
            either(vec![count(), plain("string")]),
            "Reads so much again, for rows that commit late: a time like `10m`, or a number of values.",
        ),
    ]);

    let own = vec![
        Field::new("url", text(), "A file or a folder on a web server."),
        Field::new("query", text(), "In place of `table`: a SELECT statement."),
        Field::new("params", map(json()), "The values for the names like `:day` in the query."),
        format(&["csv", "ndjson", "parquet", "xlsx"], for_reading()),
        Field::new("split", split, "Reads the rows in parallel."),
        Field::new("since", since, "Reads only the rows that earlier runs have not read."),
    ];
    record([of_source_and_target(), filter(), own].concat())
}

fn target() -> Type {
    let columns = map(either(vec![text(), plain("null")]));
    let own = vec![
        format(&["csv", "ndjson", "parquet"], for_writing()),
        Field::new("create", flag(), "Creates the table if it is missing."),
        Field::new("replace", flag(), "Deletes the rows that the table has."),
        Field::new("upsert", one_or_more(), "The columns by which a row finds the row that it updates."),
        Field::new("columns", columns, "The columns that have another name in the table. `null` leaves one out."),
        Field::new(
            "bad_rows",
            text(),
            "The folder for the rows that can't be copied. Without it, such a row fails the job.",
        ),
        Field::new(
            "max_bad_rows",
            count(),
            "More bad rows fail the job. By default it fails only if all rows are bad.",
        ),
        Field::new("allow_inexact", flag(), "A column may become text in a file, and a value may be rounded."),
    ];
    record([of_source_and_target(), own].concat())
}

fn format(types: &[&str], further: Vec<Field>) -> Field {
    let types = choice(types);
    let settings = vec![
        Field::new("type", types.clone(), "The type of the files."),
        Field::new("delimiter", text(), "The character between the fields of CSV, or `tab`; `,` by default."),
        Field::new("header", flag().with("default", true), "Whether the first line of CSV names the columns."),
        Field::new("null", verbatim(), "The field of CSV that means NULL; by default an empty one."),
    ];

    let value = either(vec![types, record([settings, further].concat())]);
    Field::new("format", value, "The format of files with rows; by default that of their extension.")
}

fn for_reading() -> Vec<Field> {
    vec![
        Field::new(
            "encoding",
            text(),
            "The encoding of a text file without a byte order mark, like `windows-1252`; UTF-8 by default.",
        ),
        Field::new("decimal", choice(&[".", ","]), "The decimal mark in CSV; `.` by default."),
        Field::new("date", text(), "How dates are written, like `%d.%m.%Y`; ISO 8601 by default."),
        Field::new("skip_lines", integer(0..=10_000), "The number of lines above the header."),
        Field::new(
            "keep_empty_rows",
            flag(),
            "Loads a row without any value. By default it is left out, with a warning.",
        ),
        Field::new("sheet", text(), "The name of the sheet of a workbook; by default the only one with values."),
    ]
}

fn for_writing() -> Vec<Field> {
    vec![
        Field::new("rows_per_file", count(), "The most rows in one file."),
        Field::new("compression", choice(&["none", "gzip", "zstd", "snappy", "lz4"]), "The compression of the files."),
    ]
}

fn skip() -> Type {
    let reasons = list(choice(&["missing", "forbidden", "changed", "bad_name"]));
    record(vec![
        Field::new("when", reasons, "The problems for which a file is skipped."),
        Field::new("max", count(), "The most files that each shard may skip. By default there is no limit."),
    ])
}

fn delete() -> Type {
    record(vec![
        Field::new(
            "max",
            either(vec![count(), plain("string")]),
            "The most files to delete, like `100`; `50%` by default.",
        ),
        Field::new("keep_in", text(), "The folder below the target that receives the deleted files."),
        Field::new("allow_empty_source", flag(), "Whether a source without files may empty the target."),
    ])
}

fn limits() -> Type {
    let own = vec![
        Field::new("files", integer(1..=64).with("default", 16), "So many files are copied at a time by each shard."),
        Field::new("memory", like::<schema::Size>(), "The memory of each shard; 192MiB by default."),
    ];
    record([own, bandwidth()].concat())
}

/// Connections have these fields, too.
pub(super) fn bandwidth() -> Vec<Field> {
    let period = record(vec![
        Field::new("from", text(), "The time of day at which the limit begins, like `08:00`."),
        Field::new("to", text(), "The time of day at which it ends."),
        Field::new("limit", plain("string"), "The limit.").required(),
    ]);
    let limit = either(vec![plain("string"), list(period)]);
    vec![
        Field::new("bandwidth", limit, "A limit like `20MiB/s`, or limits by the time of day."),
        Field::new(
            "time_zone",
            like::<schema::TimeZone>(),
            "The time zone of those times, or of the sessions of a database.",
        ),
    ]
}
