//! The options of `relais copy` for tables.

use super::payload::{End, Payload};
use relais_formats::CopyFields;
use serde_json::{Value, json};

#[derive(clap::Args)]
#[command(next_help_heading = "Tables")]
pub(super) struct TableOptions {
    /// Export this table from the source
    #[arg(long, value_name = "NAME", group = "export")]
    table: Option<String>,
    /// Export the results of this query
    #[arg(long, value_name = "SQL", group = "export")]
    query: Option<String>,
    /// Load the rows into this target table
    #[arg(long, value_name = "TABLE")]
    into: Option<String>,
    /// Create the target table if it doesn't exist
    #[arg(long, requires = "into")]
    create: bool,
    /// Delete the table's existing rows in the same transaction as the load
    #[arg(long, requires = "into")]
    replace: bool,
    /// Update rows that match on these columns, and insert the rest
    #[arg(long, value_name = "KEY", value_delimiter = ',', requires = "into", conflicts_with = "replace")]
    upsert: Vec<String>,
    /// What to do with rows that the source no longer has. `mark` sets their column relais_deleted_at [default: keep]
    #[arg(long, value_name = "ACTION", requires = "upsert", value_parser = ["keep", "remove", "mark"])]
    deleted: Option<String>,
    /// Let --replace accept a source without rows, and let --deleted affect half of the table or more
    #[arg(long, requires = "into")]
    allow_empty: bool,
    /// Load a source column into a column with a different name. Can be repeated
    #[arg(long, value_name = "OLD=NEW", requires = "into", value_parser = renaming)]
    rename_column: Vec<(String, String)>,
    /// Skip this source column. Can be repeated
    #[arg(long, value_name = "NAME", requires = "into")]
    skip_column: Vec<String>,
    /// Fill this column with a constant in every row. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "into", value_parser = constant)]
    add_column: Vec<(String, String)>,
    /// Fill this column with the name of each row's file
    #[arg(long, value_name = "NAME", requires = "into")]
    file_name_column: Option<String>,
    /// Fill this column with the time of the load
    #[arg(long, value_name = "NAME", requires = "into")]
    load_time_column: Option<String>,
    /// The file format (csv, json, ndjson, parquet or xlsx), or a format option such as `sheet=Prices`. Can be repeated [default: based
    /// on the file extension]
    #[arg(long, value_name = "TYPE|FIELD=VALUE")]
    format: Vec<String>,
    /// Split the export into ranges of this column, and read them in parallel
    #[arg(long, value_name = "COLUMN", requires = "export")]
    split: Option<String>,
    /// The number of ranges [default: 4]
    #[arg(long, value_name = "NUMBER", requires = "split")]
    parts: Option<u32>,
    /// Copy only rows where this column is greater than the last value copied, as recorded by the schedule or cursor
    #[arg(long, value_name = "COLUMN", requires = "export")]
    since_column: Option<String>,
    /// On the first run, start after this value of --since-column
    #[arg(long, value_name = "VALUE", requires = "since_column")]
    after: Option<String>,
    /// How far to look back from the cursor's position, to catch rows that were committed late. Accepts a duration
    /// such as 10m, or a number
    #[arg(long, value_name = "AMOUNT", requires = "since_column")]
    lookback: Option<String>,
    /// The directory for rows that can't be copied. If the copy reads or writes files through a connection, the path is
    /// relative to that connection. Otherwise, it is a local path on the node
    #[arg(long, value_name = "PATH")]
    bad_rows: Option<String>,
    /// Fail if the number of bad rows exceeds this limit
    #[arg(long, value_name = "NUMBER", requires = "bad_rows")]
    max_bad_rows: Option<u32>,
    /// Convert values to text if Parquet doesn't support their type, and allow the target table to round values
    #[arg(long)]
    allow_inexact: bool,
}

fn renaming(text: &str) -> Result<(String, String), &'static str> {
    let (old, new) =
        text.rsplit_once('=').ok_or("use OLD=NEW, where OLD is the source column and NEW is the target column")?;
    Ok((old.to_owned(), new.to_owned()))
}

fn constant(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("use NAME=VALUE, like region=eu")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl TableOptions {
    /// Returns whether the source is a database.
    pub(super) fn is_export(&self) -> bool {
        self.table.is_some() || self.query.is_some()
    }

    /// Adds the options that were given to the payload of a copy.
    pub(super) fn add_to(&self, payload: &mut Payload, source: &End, target: &End) {
        let CopyFields { from, to, .. } = CopyFields::default();
        let (files, format) = if self.into.is_some() { (source, &from.format) } else { (target, &to.format) };
        let is_between = self.into.is_some() && self.is_export();
        let bad_rows = self.bad_rows.as_ref().map(|path| match std::path::absolute(path) {
            Ok(absolute) if is_between || files.connection.is_none() => absolute.to_string_lossy().into_owned(),
            _ => path.clone(),
        });

        payload.set(&from.end.table, &self.table);
        payload.set(&from.query, &self.query);
        payload.set(&from.split.column, &self.split);
        payload.set(&from.split.parts, self.parts);
        payload.set(&from.since.column, &self.since_column);
        payload.set(&from.since.after, &self.after);
        payload.set(&from.since.lookback, &self.lookback);
        payload.set(&to.end.table, &self.into);
        payload.set(&to.create, self.create);
        payload.set(&to.replace, self.replace);
        payload.set(&to.upsert, &self.upsert);
        payload.set(&to.deleted, &self.deleted);
        payload.set(&to.allow_empty, self.allow_empty);
        payload.set(&to.bad_rows, bad_rows);
        payload.set(&to.max_bad_rows, self.max_bad_rows);
        payload.set(&to.allow_inexact, self.allow_inexact);

        let renamed = self.rename_column.iter().map(|(old, new)| (old, Some(new)));
        for (old, new) in renamed.chain(self.skip_column.iter().map(|name| (name, None))) {
            payload.set_member(&to.columns, old, Some(json!(new)));
        }
        for (name, value) in &self.add_column {
            payload.set_member(&to.add_columns, name, Some(json!(value)));
        }
        for (column, source) in [(&self.file_name_column, "file_name"), (&self.load_time_column, "load_time")] {
            if let Some(name) = column {
                payload.set_member(&to.add_columns, name, Some(json!({"from": source})));
            }
        }
        for setting in &self.format {
            let (field, value) = setting.split_once('=').unwrap_or((format.r#type.name(), setting));
            payload.set_member(format, field, Some(value.parse().map_or_else(|_| value.into(), Value::Bool)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, Command, FromArgMatches};

    fn payload(line: &str) -> Value {
        let matches = TableOptions::augment_args(Command::new("copy")).try_get_matches_from(line.split(' ')).unwrap();
        let mut payload = Payload::default();
        TableOptions::from_arg_matches(&matches).unwrap().add_to(&mut payload, &End::default(), &End::default());
        payload.into_value()
    }

    #[test]
    fn a_lookback_belongs_to_its_column() {
        let payload = payload("copy --table t --since-column at --lookback 10m");
        assert_eq!(payload["from"]["since"], json!({"column": "at", "lookback": "10m"}));
    }

    #[test]
    fn the_format_goes_to_the_end_with_the_files() {
        assert_eq!(payload("copy"), Value::Null);
        assert_eq!(
            payload("copy --table t --split id --format parquet"),
            json!({"from": {"table": "t", "split": {"column": "id"}}, "to": {"format": {"type": "parquet"}}})
        );
        assert_eq!(
            payload("copy --into t --replace --format header=false"),
            json!({"from": {"format": {"header": false}}, "to": {"table": "t", "replace": true}})
        );
        assert_eq!(
            payload("copy --table a --into b --create"),
            json!({"from": {"table": "a"}, "to": {"table": "b", "create": true}})
        );
        assert_eq!(
            payload("copy --into t --upsert a,b --rename-column Nr=a --skip-column note")["to"],
            json!({"table": "t", "upsert": ["a", "b"], "columns": {"Nr": "a", "note": null}})
        );
        assert_eq!(
            payload("copy --into t --add-column url=a=b --file-name-column file --load-time-column at")["to"]["add_columns"],
            json!({"url": "a=b", "file": {"from": "file_name"}, "at": {"from": "load_time"}})
        );
    }
}
