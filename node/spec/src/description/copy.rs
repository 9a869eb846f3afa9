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
        Field::new("to", target(), "The destination.").required(),
        Field::new(
            "cursor",
            cursor(),
            "The cursor that tracks an incremental copy's progress. A named cursor keeps its position when you edit the copy.",
        ),
        Field::new(
            "mode",
            mode,
            "`sync` also deletes extra files from the destination, `move` deletes the source \
            files, and `check` only compares.",
        ),
        Field::new("existing", existing, "What to do if a file already exists at the destination."),
        Field::new("verify", verify, "How each copied file is verified."),
        Field::new("layout", layout, "Whether to keep the folder structure, flatten it, or merge all files into one."),
        Field::new("skip", skip(), "Which per-file errors to skip instead of failing the job."),
        Field::new("delete", delete(), "Safeguards that apply when `sync` deletes files."),
        Field::new("limits", limits(), "Resource limits for the copy."),
        Field::new("shards", integer(1..=256), "The number of jobs to spread the files across."),
        Field::new("dry_run", flag(), "Reports what the job would do without changing anything."),
    ])
    .named("CopyPayload", "The payload of a `copy` job, which copies files or rows.")
}

fn cursor() -> Type {
    let after = record(vec![Field::new("after", text(), "The step that merges the data.").required()]);
    let commit = either(vec![choice(&["step", "run"]), after]);
    record(vec![
        Field::new("name", text(), "The cursor's name, which is unique within its queue.").required(),
        Field::new(
            "commit",
            commit,
            "What must succeed before the cursor advances: the copy (`step`), the whole run (`run`), or a given step (`after`).",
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
        Field::new("since", plain("string"), "A timestamp, a date, an age such as `24h`, or `last_success`."),
        Field::new("until", plain("string"), "A timestamp, a date, or an age such as `24h`."),
    ]);
    vec![
        Field::new("include", texts(), "Includes only files that match one of these patterns."),
        Field::new("exclude", texts(), "Excludes files that match any of these patterns."),
        Field::new("modified", window, "Includes only files modified within this time window."),
    ]
}

fn of_source_and_target() -> Vec<Field> {
    vec![
        Field::new("connection", text(), "The storage or database connection."),
        Field::new("path", text(), "A path within the connection, on the node, or among the run's artifacts."),
        Field::new("table", one_or_more(), "The table, as `orders`, `sales.orders` or `[sales, orders]`."),
    ]
}

fn source() -> Type {
    let split = record(vec![
        Field::new("column", text(), "The column used to split the rows into ranges, which are read in parallel.")
            .required(),
        Field::new("parts", integer(1..=16).with("default", 4), "The number of ranges."),
    ]);
    let since = record(vec![
        Field::new("column", text(), "The column used to detect rows added since the previous run.").required(),
        // A copy begins anew if this changes, so a number must stay a number.
        Field::new("after", json(), "The starting value. The first run reads only rows with a greater value."),
        Field::new(
            "lookback",
            either(vec![count(), plain("string")]),
            "How far back to re-read, so that rows committed late aren't missed. Use a duration such as `10m`, or a \
             number for an integer column.",
        ),
    ]);

    let own = vec![
        Field::new("url", text(), "The URL of a file or directory on a web server."),
        Field::new("query", text(), "A SELECT statement to use instead of `table`."),
        Field::new("params", map(json()), "Values for the query's named parameters, such as `:day`."),
        format(&["csv", "ndjson", "parquet", "xlsx"], for_reading()),
        Field::new("split", split, "Reads the rows in parallel."),
        Field::new("since", since, "Reads only rows that are new since the previous run."),
    ];
    record([of_source_and_target(), filter(), own].concat())
}

fn target() -> Type {
    let columns = map(either(vec![text(), plain("null")]));
    let own = vec![
        format(&["csv", "ndjson", "parquet"], for_writing()),
        Field::new("create", flag(), "Creates the table if it doesn't exist."),
        Field::new("replace", flag(), "Replaces the table's existing rows."),
        Field::new("upsert", one_or_more(), "The key columns used to match existing rows and update them."),
        Field::new(
            "columns",
            columns,
            "Maps source column names to destination column names. Use `null` to omit a column.",
        ),
        Field::new(
            "bad_rows",
            text(),
            "The folder for rows that can't be copied. If omitted, any bad row fails the job.",
        ),
        Field::new(
            "max_bad_rows",
            count(),
            "The maximum number of bad rows before the job fails. By default, the job fails only if every row is bad.",
        ),
        Field::new(
            "allow_inexact",
            flag(),
            "Allows lossy conversions, such as rounding a value or exporting an unsupported column type as text.",
        ),
    ];
    record([of_source_and_target(), own].concat())
}

fn format(types: &[&str], further: Vec<Field>) -> Field {
    let types = choice(types);
    let settings = vec![
        Field::new("type", types.clone(), "The file format."),
        Field::new("delimiter", text(), "The CSV field delimiter: a character, or `tab`; `,` by default."),
        Field::new("header", flag().with("default", true), "Whether the first CSV line contains the column names."),
        Field::new("null", verbatim(), "The CSV value that represents NULL; an empty field by default."),
    ];

    let value = either(vec![types, record([settings, further].concat())]);
    Field::new("format", value, "The format of the data files. By default, it is inferred from the file extension.")
}

fn for_reading() -> Vec<Field> {
    vec![
        Field::new(
            "encoding",
            text(),
            "The encoding of text files that have no byte order mark, such as `windows-1252`; UTF-8 by default.",
        ),
        Field::new("decimal", choice(&[".", ","]), "The decimal separator in CSV files; `.` by default."),
        Field::new("date", text(), "The date format, such as `%d.%m.%Y`; ISO 8601 by default."),
        Field::new("skip_lines", integer(0..=10_000), "The number of lines to skip before the header."),
        Field::new(
            "keep_empty_rows",
            flag(),
            "Whether to load rows in which every field is empty. By default, they are skipped with a warning.",
        ),
        Field::new("sheet", text(), "The worksheet to read. Optional if only one sheet contains data."),
    ]
}

fn for_writing() -> Vec<Field> {
    vec![
        Field::new("rows_per_file", count(), "The maximum number of rows per file."),
        Field::new("compression", choice(&["none", "gzip", "zstd", "snappy", "lz4"]), "The compression format."),
    ]
}

fn skip() -> Type {
    let reasons = list(choice(&["missing", "forbidden", "changed", "bad_name"]));
    record(vec![
        Field::new("when", reasons, "The errors that cause a file to be skipped."),
        Field::new("max", count(), "The maximum number of files that each shard can skip; unlimited by default."),
    ])
}

fn delete() -> Type {
    record(vec![
        Field::new(
            "max",
            either(vec![count(), plain("string")]),
            "The maximum number of files to delete, as a count such as `100` or as a percentage; `50%` by default.",
        ),
        Field::new("keep_in", text(), "Moves files to this folder inside the destination instead of deleting them."),
        Field::new(
            "allow_empty_source",
            flag(),
            "Whether to sync even if the source is empty. Doing so deletes everything at the destination.",
        ),
    ])
}

fn limits() -> Type {
    let own = vec![
        Field::new(
            "files",
            integer(1..=64).with("default", 16),
            "The number of files that each shard copies concurrently.",
        ),
        Field::new("memory", like::<schema::Size>(), "The memory limit per shard; 192MiB by default."),
    ];
    record([own, bandwidth()].concat())
}

/// Connections have these fields, too.
pub(super) fn bandwidth() -> Vec<Field> {
    let period = record(vec![
        Field::new("from", text(), "The time of day when the limit starts, such as `08:00`."),
        Field::new("to", text(), "The time of day when the limit ends."),
        Field::new("limit", plain("string"), "The bandwidth limit during this period.").required(),
    ]);
    let limit = either(vec![plain("string"), list(period)]);
    vec![
        Field::new("bandwidth", limit, "A bandwidth limit such as `20MiB/s`, or a list of limits by time of day."),
        Field::new(
            "time_zone",
            like::<schema::TimeZone>(),
            "The time zone for the `bandwidth` periods, or for database sessions.",
        ),
    ]
}
