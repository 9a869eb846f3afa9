//! The fields of a copy from a database, into one, or both.

use super::added::Added;
use super::fields::{CopyFields, DATABASE, FILES, ROW_FILES, SourceFields, TargetFields};
use super::options::{Deleted, Mode};
use super::{CopySpec, End};
use crate::connection::{Connection, Service};
use crate::cursor::Lookback;
use crate::format::{self, Format};
use crate::path;
use crate::statement::{self, Dialect};
use crate::written::{Input, Invalid, Parsed, Record};
use std::collections::BTreeMap;

/// The column that `deleted: mark` sets.
pub const DELETED_AT: &str = "relais_deleted_at";

/// A copy of rows.
#[derive(Clone, Debug)]
pub struct TableCopy {
    /// Which end is the database, with its fields.
    pub direction: Direction,
    /// The format of the files. Between two databases, it is that of the temporary files.
    pub format: Format,
    /// The folder for the rows that can't be copied. It is in the store of the files, or on the node if there is none.
    pub bad_rows: Option<End>,
    /// The most rows that may be put there.
    pub max_bad_rows: Option<u32>,
    /// Whether a column may become text in a file, and a value may be rounded in a table.
    pub allow_inexact: bool,
}

/// The way that the rows take.
#[derive(Clone, Debug)]
pub enum Direction {
    /// From a database to files.
    Export(Export),
    /// From files into a table.
    Load(Load),
    /// From a database into a table.
    Between(Export, Load),
}

/// What an export reads.
#[derive(Clone, Debug)]
pub struct Export {
    /// The rows.
    pub relation: Relation,
    /// The values for the names like `:day` in the query.
    pub params: Option<serde_json::Map<String, serde_json::Value>>,
    /// The column whose ranges are read in parallel, and the number of ranges.
    pub split: Option<(String, u32)>,
    /// The column that tells new rows from those of earlier runs.
    pub since: Option<String>,
    /// The value of that column after which the first run begins.
    pub after: Option<String>,
    /// How far below the cursor a later run begins.
    pub lookback: Option<Lookback>,
    /// Whether each part is one file, whatever its size. For a target of files, this means that it is not a folder.
    pub is_one_file: bool,
}

impl Export {
    /// Returns the export for a cursor with this mark. The first run looks no further back than `after`.
    #[must_use]
    pub fn continued_at(self, mark: Option<String>) -> Self {
        match mark {
            Some(mark) => Self { after: Some(mark), ..self },
            None if self.after.is_some() => Self { lookback: None, ..self },
            None => self,
        }
    }

    /// Returns the rows, with the values of `params` in the query.
    ///
    /// # Errors
    /// If a value is missing.
    pub fn relation_in(&self, dialect: Dialect) -> Result<Relation, Invalid> {
        let is_mssql = dialect == Dialect::Mssql;
        let query = match &self.relation {
            Relation::Query(query) if is_mssql || self.params.is_some() => query,
            Relation::Query(query) => return Ok(subquery(query, dialect)),
            Relation::Table(_) => return Ok(self.relation.clone()),
        };
        let params = &self.params.clone().unwrap_or_default();

        let wrong = |why: String| Invalid::new("/from/query", why);
        match &statement::parse(query, dialect, params).map_err(wrong)?[..] {
            [only] if is_mssql && !only.is_query_batch() => Err(wrong(
                "SQL Server has no read-only transactions, so the query must be one SELECT statement without EXEC, DECLARE or \
                 SET; use `params` for variables, and replace a procedure with a view or a table-valued function".to_owned(),
            )),
            [only] => Ok(subquery(&only.text(|value| dialect.literal(value)), dialect)),
            _ => Err(wrong("the query must be exactly one SELECT statement".to_owned())),
        }
    }
}

/// `since` and `split` nest the query, and a subquery can't end with a semicolon.
fn subquery(query: &str, dialect: Dialect) -> Relation {
    Relation::Query(statement::without_terminator(query, dialect).trim_end().to_owned())
}

/// The field `table` or `query` of a source.
#[derive(Clone, Debug)]
pub enum Relation {
    /// The name of a table, after that of its schema if it has one.
    Table(Vec<String>),
    /// One SQL statement, without a semicolon at its end.
    Query(String),
}

/// Where a load writes.
#[derive(Clone, Debug)]
pub struct Load {
    /// The name of the table, after that of its schema if it has one.
    pub table: Vec<String>,
    /// Whether the load creates the table if it is missing.
    pub create: bool,
    /// Whether the load deletes the rows that the table has.
    pub replace: bool,
    /// The columns by which a row of a file finds the row that it updates. Without them, each row is inserted.
    pub upsert: Vec<String>,
    /// What happens to the rows that the source no longer has.
    pub deleted: Deleted,
    /// Whether the source may have lost all or most of its rows.
    pub allow_empty: bool,
    /// The columns of the files that have another name in the table, or none if they are left out.
    pub columns: BTreeMap<String, Option<String>>,
    /// The columns that the files don't have, with their values.
    pub added: Vec<(String, Added)>,
}

impl TableCopy {
    /// Returns `None` for a copy of files.
    pub(super) fn read(fields: &CopyFields) -> Parsed<Option<Self>> {
        let CopyFields { from, to, .. } = fields;
        let exports = from.query.is_given() || from.end.table.is_given();
        let loads = to.end.table.is_given();
        if !exports && !loads {
            let why = "this field applies only to tables; specify a `table` or a `query`, or remove the field";
            let of_files = SourceFields::names_for(FILES);
            let mut others = from.members().chain(to.members()).filter(|field| !of_files.contains(&field.name()));
            return others.try_for_each(|field| field.forbid(why)).map(|()| None);
        }

        let is_between = exports && loads;
        if is_between && fields.mode.get()? == Mode::Check {
            from.since.forbid("a check compares all rows; remove `since`, or select some rows with a `query`")?;
        } else {
            fields
                .mode
                .forbid("only `mode: check` applies to tables, and only between two databases; remove `mode`")?;
        }
        if is_between {
            to.add_columns.forbid("`add_columns` applies only to files; select the values in a `query` instead")?;
        } else if loads {
            to.deleted.forbid("`deleted` needs a database as the source; to load a complete file, use `replace`")?;
        }

        let of_files: [&Input; 4] = [&fields.existing, &fields.layout, &fields.skip, &fields.shards];
        for field in of_files {
            field.forbid(&format!("`{}` does not apply to tables; remove it", field.name()))?;
        }
        for end in [(&from.end, exports), (&to.end, loads)]
            .into_iter()
            .filter_map(|(end, is_database)| is_database.then_some(end))
        {
            if !end.connection.is_given() || end.path.as_str().is_some_and(|path| !path.is_empty()) {
                return Err(end.path.invalid("a database doesn't take a path; specify only its `connection`"));
            }
        }
        if !to.bad_rows.is_given() {
            to.max_bad_rows.forbid("there is nowhere to store bad rows; set `bad_rows` to a directory")?;
        }

        let (files, format) = if exports { (&to.end, &to.format) } else { (&from.end, &from.format) };
        let url = from.url.as_str().filter(|_| !exports);
        let location = url.clone().or_else(|| files.path.as_str()).unwrap_or_default();
        let path = if url.is_some() { location.split(['?', '#']).next().unwrap_or_default() } else { &location };
        let direction = if is_between {
            Direction::Between(export(from, true)?, load(to)?)
        } else if exports {
            Direction::Export(export_to_files(from, to, path)?)
        } else {
            from.check_names_for(ROW_FILES)?;
            Direction::Load(load(to)?)
        };

        let format = if is_between { Format::lossless() } else { Format::read(format, path, exports)? };
        if !format.header {
            let why = "this field requires column names, but the file has no header; remove the field";
            to.columns.forbid(why)?;
            to.create.forbid(why)?;
        }
        let folder = |folder: &Input| match files.connection.optional()?.filter(|_| !is_between) {
            Some(name) => Ok(End::Connection { name, path: folder.parsed(path::relative)? }),
            None if url.is_some() => Err(no_place_for_bad_rows()),
            None => folder.parsed(path::absolute).map(End::Local),
        };
        Ok(Some(Self {
            direction,
            format,
            bad_rows: to.bad_rows.given(folder)?,
            max_bad_rows: to.max_bad_rows.optional()?,
            allow_inexact: to.allow_inexact.get()?,
        }))
    }

    /// Returns whether the source is the database.
    #[must_use]
    pub fn exports(&self) -> bool {
        !matches!(self.direction, Direction::Load(_))
    }

    /// Returns the fields of the target, if that is a database.
    #[must_use]
    pub fn load(&self) -> Option<&Load> {
        match &self.direction {
            Direction::Load(load) | Direction::Between(_, load) => Some(load),
            Direction::Export(_) => None,
        }
    }
}

fn no_place_for_bad_rows() -> Invalid {
    Invalid::new(
        "/to/bad_rows",
        "bad rows can't be written to a web server; copy the file to a directory, and load the file from there",
    )
}

/// Checks that exactly the ends with a table or a query are databases.
pub(super) fn check_connections(spec: &CopySpec, from: Option<&Connection>, to: Option<&Connection>) -> Parsed<()> {
    let table = spec.table.as_ref();
    for (connection, pointer, is_source) in [(from, "/from/connection", true), (to, "/to/connection", false)] {
        let Some(Connection { service, .. }) = connection else { continue };
        let detail = match (
            service,
            table.is_some_and(|table| if is_source { table.exports() } else { table.load().is_some() }),
        ) {
            (Service::Database(database), true) => {
                if is_source
                    && let Some(Direction::Export(export) | Direction::Between(export, _)) =
                        table.map(|table| &table.direction)
                {
                    export.relation_in(Dialect::of(database))?;
                }
                continue;
            }
            (Service::Database(_), false) if is_source => {
                "this connection is a database; specify a `table` or a `query`"
            }
            (Service::Database(_), false) => "this connection is a database; specify a `table` (--into)",
            (_, true) => "this connection is not a database; use a postgres, mysql, mssql or sqlite connection",
            (Service::Http(_), _) if table.is_some_and(|table| table.bad_rows.is_some()) => {
                return Err(no_place_for_bad_rows());
            }
            _ => continue,
        };
        return Err(Invalid::new(pointer, detail));
    }
    Ok(())
}

/// Returns the fields of one end, and those that the other end has for tables. [`TableCopy::read`] rejects the latter.
pub(super) fn with_misplaced<Own: Record, Other: Record>() -> Vec<&'static str> {
    let mut names = Own::names();
    let for_tables = Other::fields().iter().filter(|field| !field.applies_to(FILES) && !names.contains(&field.name));
    names.extend(for_tables.map(|field| field.name).collect::<Vec<_>>());
    names
}

fn export_to_files(from: &SourceFields, to: &TargetFields, path: &str) -> Parsed<Export> {
    to.check_names_for(ROW_FILES)?;
    let is_one_file = format::names_file(path).map_err(|detail| to.end.path.invalid(detail))?;
    if is_one_file {
        let why = "this setting produces multiple files, but the destination is a single file; end the destination path with /";
        let of_folders: [&Input; 3] = [&from.split, &from.since, &to.format.rows_per_file];
        of_folders.into_iter().try_for_each(|field| field.forbid(why))?;
    }
    export(from, is_one_file)
}

fn export(from: &SourceFields, is_one_file: bool) -> Parsed<Export> {
    let SourceFields { split, since, .. } = from;
    from.check_names_for(DATABASE)?;
    if !from.query.is_given() {
        from.params.forbid("`params` requires a `query`; add a query, or remove `params`")?;
    }
    if from.end.table.is_given() {
        from.query.forbid("`table` and `query` can't be used together; remove one")?;
    }
    split.check_names()?;
    since.check_names()?;

    Ok(Export {
        relation: match from.query.optional()? {
            Some(query) => Relation::Query(query),
            None => Relation::Table(from.end.table.get()?),
        },
        params: from.params.optional()?,
        split: split.given(|_| Ok((split.column.get()?, split.parts.get()?)))?,
        since: since.given(|_| since.column.get())?,
        after: since.after.optional()?,
        lookback: since.lookback.optional()?,
        is_one_file,
    })
}

fn load(to: &TargetFields) -> Parsed<Load> {
    to.check_names_for(DATABASE)?;
    let replace = to.replace.get()?;
    if replace {
        to.upsert.forbid("`replace` and `upsert` can't be used together; remove one")?;
    }
    let deleted = to.deleted.get()?;
    if deleted != Deleted::Keep && !to.upsert.is_given() {
        return Err(to.deleted.invalid("`deleted` matches rows by their key; add `upsert` with the key columns"));
    }
    Ok(Load {
        deleted,
        allow_empty: to.allow_empty.get()?,
        table: to.end.table.get()?,
        create: to.create.get()?,
        replace,
        upsert: to.upsert.get()?,
        columns: to.columns.get()?,
        added: to.add_columns.get()?,
    })
}
