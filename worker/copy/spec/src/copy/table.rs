//! The fields of a copy from a database, into one, or both.

use super::{CopySpec, End};
use crate::connection::{Connection, Service};
use crate::cursor::Lookback;
use crate::format::{self, Format};
use crate::json::{Field, Invalid, Parsed};
use crate::path;
use crate::statement::{self, Dialect};
use std::collections::BTreeMap;

/// The fields that the ends have only in such a copy.
pub(super) const FIELDS: [&str; 13] = [
    "query",
    "params",
    "table",
    "split",
    "since",
    "format",
    "create",
    "replace",
    "upsert",
    "columns",
    "bad_rows",
    "max_bad_rows",
    "allow_inexact",
];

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
    /// The columns of the files that have another name in the table, or none if they are left out.
    pub columns: BTreeMap<String, Option<String>>,
}

impl TableCopy {
    /// Returns `None` for a copy of files.
    pub(super) fn parse(root: &Field) -> Parsed<Option<Self>> {
        let (from, to) = (root.get("from"), root.get("to"));
        let exports = from.has("query") || from.has("table");
        if !exports && !to.has("table") {
            let mut fields = FIELDS.iter().flat_map(|name| [from.get(name), to.get(name)]);
            return fields.find(|field| !field.value.is_null()).map_or(Ok(None), |field| {
                Err(field
                    .invalid("this field applies only to tables; specify a `table` or a `query`, or remove the field"))
            });
        }
        let is_between = exports && to.has("table");
        if let Some(name) = ["mode", "existing", "layout", "skip", "shards"].into_iter().find(|name| root.has(name)) {
            return Err(root.get(name).invalid(format!("`{name}` does not apply to tables; remove it")));
        }
        let (database, files) = if exports { (&from, &to) } else { (&to, &from) };
        for end in [database].into_iter().chain(is_between.then_some(&to)) {
            if !end.has("connection") || end.value["path"].as_str().is_some_and(|path| !path.is_empty()) {
                return Err(end.get("path").invalid("a database doesn't take a path; specify only its `connection`"));
            }
        }
        let url = files.value["url"].as_str().and_then(|url| url.split(['?', '#']).next());
        let path = url.or(files.value["path"].as_str()).unwrap_or_default();
        if to.has("max_bad_rows") && !to.has("bad_rows") {
            return Err(to
                .get("max_bad_rows")
                .invalid("there is nowhere to store bad rows; set `bad_rows` to a directory"));
        }
        let folder = |f: &Field| match files.optional("connection", Field::text)?.filter(|_| !is_between) {
            Some(name) => Ok(End::Connection { name, path: f.parsed(path::relative)? }),
            None if url.is_some() => Err(no_place_for_bad_rows()),
            None => f.parsed(path::absolute).map(End::Local),
        };
        let direction = if is_between {
            Direction::Between(export(&from, true)?, load(&to)?)
        } else if exports {
            Direction::Export(export_to_files(&from, &to, path)?)
        } else {
            from.only(&["connection", "path", "kept", "url", "format", "include", "exclude", "modified"])?;
            Direction::Load(load(&to)?)
        };
        let format = if is_between { Format::lossless() } else { Format::parse(&files.get("format"), path, exports)? };
        let needs_names = ["columns", "create"].map(|name| to.get(name));
        if !format.header
            && let Some(field) = needs_names.iter().find(|field| !field.value.is_null())
        {
            return Err(field.invalid("this field requires column names, but the file has no header; remove the field"));
        }
        Ok(Some(Self {
            direction,
            format,
            bad_rows: to.optional("bad_rows", folder)?,
            max_bad_rows: to.optional("max_bad_rows", |f| f.number(0..=u32::MAX))?,
            allow_inexact: to.optional("allow_inexact", Field::flag)?.unwrap_or(false),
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

fn export_to_files(from: &Field, to: &Field, path: &str) -> Parsed<Export> {
    to.only(&["connection", "path", "kept", "format", "bad_rows", "max_bad_rows", "allow_inexact"])?;
    let is_one_file = format::names_file(path).map_err(|detail| to.get("path").invalid(detail))?;
    let of_folders = [from.get("split"), from.get("since"), to.get("format").get("rows_per_file")];
    if is_one_file && let Some(field) = of_folders.iter().find(|field| !field.value.is_null()) {
        return Err(field.invalid(
            "this setting produces multiple files, but the destination is a single file; end the \
            destination path with /",
        ));
    }
    export(from, is_one_file)
}

fn export(from: &Field, is_one_file: bool) -> Parsed<Export> {
    from.only(&["connection", "path", "table", "query", "params", "split", "since"])?;
    if from.has("params") && !from.has("query") {
        return Err(from.get("params").invalid("`params` requires a `query`; add a query, or remove `params`"));
    }
    if from.has("table") && from.has("query") {
        return Err(from.get("query").invalid("`table` and `query` can't be used together; remove one"));
    }
    from.get("split").only(&["column", "parts"])?;
    from.get("since").only(&["column", "after", "lookback"])?;
    let column = |f: &Field| f.required("column", Field::identifier);
    let split = |f: &Field| Ok((column(f)?, f.optional("parts", |f| f.number(1..=16))?.unwrap_or(4)));
    Ok(Export {
        relation: match from.optional("query", |f| f.parsed(query))? {
            Some(query) => Relation::Query(query),
            None => Relation::Table(from.required("table", table)?),
        },
        params: from.optional("params", |f| f.object().cloned())?,
        split: from.optional("split", split)?,
        since: from.optional("since", column)?,
        after: from.get("since").optional("after", |f| f.parsed(|text| Ok(text.to_owned())))?,
        lookback: from.get("since").optional("lookback", |f| f.parsed(Lookback::parse))?,
        is_one_file,
    })
}

fn load(to: &Field) -> Parsed<Load> {
    to.only(&[
        "connection",
        "path",
        "table",
        "create",
        "replace",
        "upsert",
        "columns",
        "bad_rows",
        "max_bad_rows",
        "allow_inexact",
    ])?;
    let replace = to.optional("replace", Field::flag)?.unwrap_or(false);
    if replace && to.has("upsert") {
        return Err(to.get("upsert").invalid("`replace` and `upsert` can't be used together; remove one"));
    }
    Ok(Load {
        table: to.required("table", table)?,
        create: to.optional("create", Field::flag)?.unwrap_or(false),
        replace,
        upsert: to.optional("upsert", key)?.unwrap_or_default(),
        columns: to.optional("columns", columns)?.unwrap_or_default(),
    })
}

fn key(field: &Field) -> Parsed<Vec<String>> {
    let names = if field.value.is_array() { field.list(Field::identifier)? } else { vec![field.identifier()?] };
    if names.is_empty() {
        return Err(field.invalid("the key is empty; list the columns of a primary key or a unique index"));
    }
    Ok(names)
}

fn columns(field: &Field) -> Parsed<BTreeMap<String, Option<String>>> {
    field.object()?.keys().map(|name| Ok((name.clone(), field.optional(name, Field::identifier)?))).collect()
}

fn query(text: &str) -> Result<String, String> {
    let query = text.trim_end_matches(|c: char| c == ';' || c.is_whitespace());
    if query.is_empty() || query.contains('\0') {
        return Err("the query is empty or contains a NUL character; provide one SELECT statement".to_owned());
    }
    Ok(query.to_owned())
}

fn table(field: &Field) -> Parsed<Vec<String>> {
    let names = match field.value.is_array() {
        true => field.list(Field::identifier)?,
        false => field.identifier()?.split('.').map(str::to_owned).collect(),
    };
    if !(1..=2).contains(&names.len()) || names.iter().any(String::is_empty) {
        return Err(field
            .invalid("this is not a valid table name; use a name like orders, sales.orders or [\"sales\", \"a.b\"]"));
    }
    Ok(names)
}
