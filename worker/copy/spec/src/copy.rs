//! The payload of a copy job.

pub(crate) mod table;

use crate::bandwidth::Timetable;
use crate::connection::{self, Connection, Service};
use crate::cursor::{Commit, CursorSpec};
use crate::filter::{Filter, Moment};
use crate::json::{Field, Invalid, Parsed};
use crate::path;
use relais_protocol::size::parse_bytes;
use serde_json::Value;
use table::{Direction, Export, Load, TableCopy};

/// What a copy job does.
#[derive(Clone, Debug)]
pub struct CopySpec {
    /// The source.
    pub from: End,
    /// Which files of the source count.
    pub filter: Filter,
    /// The target.
    pub to: End,
    /// What happens to the files.
    pub mode: Mode,
    /// What happens if the target has a file already.
    pub existing: Existing,
    /// How each copied file is verified.
    pub verify: Verify,
    /// Where files go in the target.
    pub layout: Layout,
    /// Which problems don't fail the job.
    pub skip: Skip,
    /// The guard of `sync`.
    pub delete: Delete,
    /// What the copy may use.
    pub limits: Limits,
    shards: u32,
    /// Whether the job only reports what it would do.
    pub dry_run: bool,
    /// The fields for tables, if an end is a database.
    pub table: Option<TableCopy>,
    /// The cursor of an incremental copy, if it has a name.
    pub cursor: Option<CursorSpec>,
}

/// A source or a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// A path in a connection.
    Connection {
        /// The name of the connection.
        name: String,
        /// The path below its root.
        path: String,
    },
    /// An absolute path on the node.
    Local(String),
    /// A path among the files that the steps of a workflow pass on. They are in the private folder of the job.
    Kept(String),
    /// A file or a folder on a web server.
    Url(String),
}

/// The field `mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Copies files.
    Copy,
    /// Also deletes the files that only the target has.
    Sync,
    /// Also deletes each file from the source.
    Move,
    /// Compares, and changes nothing.
    Check,
}

/// The field `existing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Replaces a file that differs.
    Update,
    /// Keeps the file.
    Skip,
    /// Always replaces the file.
    Overwrite,
    /// Keeps the file, and fails if it differs.
    Refuse,
}

/// The field `verify`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verify {
    /// Uses the store's checksums, and reads back where it has none.
    Checksum,
    /// Always reads back.
    ReadBack,
    /// Compares only the size.
    Size,
}

/// The field `layout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Keeps the folders.
    Keep,
    /// Puts all files into one folder.
    Flatten,
    /// Joins all files into one.
    Merge,
}

/// The field `skip`.
#[derive(Clone, Debug)]
pub struct Skip {
    /// The problems for which a file is skipped.
    pub when: Vec<SkipReason>,
    /// The most files that a shard may skip.
    pub max: Option<u32>,
}

/// A problem with one file of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    /// It is gone.
    Missing,
    /// It may not be read.
    Forbidden,
    /// It keeps changing.
    Changed,
    /// Its name is unsafe, or the target can't store it.
    BadName,
}

/// The field `delete`.
#[derive(Clone, Debug)]
pub struct Delete {
    /// The most files that may be deleted.
    pub max: DeleteMax,
    /// The folder below the target that receives deleted files.
    pub keep_in: Option<String>,
    /// Whether a source without files may empty the target.
    pub allow_empty_source: bool,
}

impl Delete {
    /// Returns the folder that has all that any run has put into `keep_in`: the part before its first placeholder.
    #[must_use]
    pub fn trash(&self) -> Option<&str> {
        let path = self.keep_in.as_deref()?;
        let fixed = path.find('{').map_or(path, |at| path[..at].rsplit_once('/').unwrap_or_default().0);
        Some(fixed.trim_end_matches('/'))
    }
}

/// The field `delete.max`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DeleteMax {
    /// A number of files.
    Files(u64),
    /// A share of the target's files.
    Percent(f64),
}

/// The field `limits`.
#[derive(Clone, Debug)]
pub struct Limits {
    /// How many files a shard copies at a time.
    pub files: u32,
    /// The bandwidth of all shards together.
    pub bandwidth: Timetable,
    /// The memory of a shard, in bytes.
    pub memory: u64,
}

impl End {
    /// Returns the name of the connection, if the end has one.
    #[must_use]
    pub fn connection(&self) -> Option<&str> {
        match self {
            Self::Connection { name, .. } => Some(name),
            Self::Kept(_) | Self::Local(_) | Self::Url(_) => None,
        }
    }

    fn parse(field: &Field, known: &[&str]) -> Parsed<Self> {
        field.only(&[known, &table::FIELDS, &["kept"]].concat())?;
        if let Some(url) = field.optional("url", |f| f.parsed(path::url))? {
            if field.has("connection") || field.has("path") {
                return Err(field
                    .get("url")
                    .invalid("`url` can't be combined with `connection` or `path`; use one or the other"));
            }
            return Ok(Self::Url(url));
        }
        if field.optional("kept", Field::flag)? == Some(true) && !field.has("connection") {
            let inside = |text: &str| path::relative(if text == "." { "" } else { text.trim_start_matches("./") });
            return field.required("path", |f| f.parsed(inside)).map(Self::Kept);
        }
        let Some(name) = field.optional("connection", connection::name)? else {
            return field.required("path", |f| f.parsed(path::absolute)).map(Self::Local);
        };
        Ok(Self::Connection { name, path: field.optional("path", |f| f.parsed(path::relative))?.unwrap_or_default() })
    }
}

impl CopySpec {
    /// Parses the payload of a job.
    ///
    /// # Errors
    /// If a field is unknown, missing or wrong, or fields contradict each other.
    pub fn parse(value: &Value) -> Result<Self, Invalid> {
        let spec = Self::read(value)?;
        spec.filter.compile(&Field::root(value).get("from"))?;
        Ok(spec)
    }

    /// Like [`CopySpec::parse`], but checks only the syntax of the patterns, which is much cheaper.
    pub(crate) fn read(value: &Value) -> Result<Self, Invalid> {
        let root = Field::root(value);
        root.only(&[
            "from", "to", "mode", "existing", "verify", "layout", "skip", "delete", "limits", "shards", "dry_run",
            "cursor",
        ])?;
        let modes = [("copy", Mode::Copy), ("sync", Mode::Sync), ("move", Mode::Move), ("check", Mode::Check)];
        let policies = [
            ("update", Existing::Update),
            ("skip", Existing::Skip),
            ("overwrite", Existing::Overwrite),
            ("refuse", Existing::Refuse),
        ];
        let checks = [("checksum", Verify::Checksum), ("read_back", Verify::ReadBack), ("size", Verify::Size)];
        let spec = Self {
            from: root.required("from", |f| {
                End::parse(f, &["connection", "path", "url", "include", "exclude", "modified"])
            })?,
            filter: Filter::parse(&root.get("from"))?,
            to: root.required("to", |f| End::parse(f, &["connection", "path"]))?,
            mode: root.get("mode").choice_or_first(&modes)?,
            existing: root.get("existing").choice_or_first(&policies)?,
            verify: root.get("verify").choice_or_first(&checks)?,
            layout: root.get("layout").choice_or_first(&[
                ("keep", Layout::Keep),
                ("flatten", Layout::Flatten),
                ("merge", Layout::Merge),
            ])?,
            skip: skip(&root.get("skip"))?,
            delete: delete(&root.get("delete"))?,
            limits: limits(&root.get("limits"))?,
            shards: root.optional("shards", |f| f.number(1..=256))?.unwrap_or(1),
            dry_run: root.optional("dry_run", Field::flag)?.unwrap_or(false),
            table: TableCopy::parse(&root)?,
            cursor: root.optional("cursor", CursorSpec::parse)?,
        };
        if root.has("delete") && spec.mode != Mode::Sync {
            return Err(Invalid::new("/delete", "`delete` applies only in sync mode; remove it or change the mode"));
        }
        if spec.layout == Layout::Merge && (matches!(spec.mode, Mode::Sync | Mode::Move) || root.has("skip")) {
            return Err(Invalid::new("/layout", "a merge can't delete or skip files; use copy mode without `skip`"));
        }
        if spec.layout == Layout::Flatten && spec.mode == Mode::Sync {
            return Err(Invalid::new(
                "/layout",
                "sync mode always preserves the directory structure; remove `layout` or use copy mode",
            ));
        }
        spec.check_cursor()?;
        spec.check_kept_ends()?;
        spec.check_connections(None, None)?;
        Ok(spec)
    }

    fn check_cursor(&self) -> Parsed<()> {
        let replaces = self.load().is_some_and(|load| load.replace);
        if replaces && self.since_column().is_some() && self.commit() == Commit::Step {
            let why = "combined with `since`, this would leave only the new rows in the table; use `upsert` instead. If this \
                is a staging table, add `cursor: {name: NAME, commit: {after: STEP}}`";
            return Err(Invalid::new("/to/replace", why));
        }

        let why = match &self.cursor {
            Some(_) if !self.is_incremental() => {
                "this copy isn't incremental, so it can't use a cursor; add `since: {column: NAME}` to a database source, \
                 or `modified: {since: last_success}` to a file source"
            }
            Some(_) if self.mode == Mode::Check => {
                "check mode doesn't copy anything, so it can't advance a cursor; remove \
                this field"
            }
            Some(_) if self.shards > 1 => "a sharded copy can't advance a cursor; remove `shards`",
            Some(_) if self.mode == Mode::Move && self.commit() == Commit::Run => {
                "move mode deletes the source files, so they couldn't be copied again if the run failed; use copy mode"
            }
            _ => return Ok(()),
        };
        Err(Invalid::new("/cursor", why))
    }

    /// Returns the success with which its cursor moves.
    #[must_use]
    pub fn commit(&self) -> Commit {
        self.cursor.as_ref().map_or(Commit::Step, |cursor| cursor.commit)
    }

    /// Returns the fields of the source, if that is a database.
    #[must_use]
    pub fn export(&self) -> Option<&Export> {
        match &self.table.as_ref()?.direction {
            Direction::Export(export) | Direction::Between(export, _) => Some(export),
            Direction::Load(_) => None,
        }
    }

    /// Returns the fields of the target, if that is a database.
    #[must_use]
    pub fn load(&self) -> Option<&Load> {
        self.table.as_ref()?.load()
    }

    /// Returns the column that tells new rows from those of earlier runs.
    #[must_use]
    pub fn since_column(&self) -> Option<&str> {
        self.export()?.since.as_deref()
    }

    /// Returns whether it reads some rows again in each run.
    #[must_use]
    pub fn has_lookback(&self) -> bool {
        self.export().is_some_and(|export| export.lookback.is_some())
    }

    fn check_kept_ends(&self) -> Parsed<()> {
        if !self.reads_kept_files() && !self.delivers() {
            return Ok(());
        }

        let (pointer, why) = if self.reads_kept_files() && self.delivers() {
            (
                "/to",
                "the source and destination are both artifacts; specify a `connection` or an absolute path for one of them",
            )
        } else if self.mode == Mode::Move {
            ("/mode", "artifacts are deleted along with their run, so they can't be moved; use copy mode")
        } else if self.reads_kept_files() && self.filter.since.or(self.filter.until).is_some() {
            ("/from/modified", "artifacts have no modification times; remove this field")
        } else if self.delivers() && self.is_incremental() && self.layout == Layout::Merge {
            (
                "/layout",
                "rerunning the step would overwrite the merged file; remove `layout`, or write the merged file to a connection",
            )
        } else {
            return Ok(());
        };
        Err(Invalid::new(pointer, why))
    }

    /// Returns whether its source is what earlier steps have kept.
    #[must_use]
    pub fn reads_kept_files(&self) -> bool {
        matches!(self.from, End::Kept(_))
    }

    /// Returns whether later steps get its files.
    #[must_use]
    pub fn delivers(&self) -> bool {
        matches!(self.to, End::Kept(_))
    }

    /// Checks that the connections of the two ends can do what the copy asks for.
    ///
    /// # Errors
    /// If the copy would write or delete on a web server, or takes a database for a store of files.
    pub fn check_connections(&self, from: Option<&Connection>, to: Option<&Connection>) -> Result<(), Invalid> {
        let is_http = |end: Option<&Connection>| end.is_some_and(|end| matches!(end.service, Service::Http(_)));
        if is_http(to) {
            return Err(Invalid::new("/to/connection", "an http connection is read-only; choose another destination"));
        }
        if (is_http(from) || matches!(self.from, End::Url(_))) && self.mode == Mode::Move {
            return Err(Invalid::new("/mode", "files on a web server can't be deleted; use copy, sync or check mode"));
        }
        table::check_connections(self, from, to)
    }

    /// Returns the names of the connections that the copy uses, each once.
    #[must_use]
    pub fn connections(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.from.connection().into_iter().chain(self.to.connection()).collect();
        names.dedup();
        names
    }

    /// Returns whether another node can serve this end. A job always runs where its database is seen.
    #[must_use]
    pub fn may_be_far(&self, end: &End) -> bool {
        self.table.as_ref().is_none_or(|table| match table.direction {
            Direction::Export(_) => *end == self.to,
            Direction::Load(_) => *end == self.from,
            Direction::Between(..) => false,
        })
    }

    /// Returns over how many jobs the files are spread.
    #[must_use]
    pub fn shards(&self) -> u32 {
        self.shards
    }

    /// Returns the memory limit of each shard, in bytes.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.limits.memory
    }

    /// Returns whether the node remembers which files the runs of its schedule have taken. A load leaves that to its database.
    #[must_use]
    pub fn remembers_files(&self) -> bool {
        self.filter.since == Some(Moment::LastSuccess)
            && self.table.is_none()
            && self.layout != Layout::Merge
            && self.mode != Mode::Check
    }

    /// Returns whether the copy needs the time or the result of its last success.
    #[must_use]
    pub fn is_incremental(&self) -> bool {
        self.filter.since == Some(Moment::LastSuccess) || self.since_column().is_some()
    }
}

fn skip(field: &Field) -> Parsed<Skip> {
    field.only(&["when", "max"])?;
    let reasons = [
        ("missing", SkipReason::Missing),
        ("forbidden", SkipReason::Forbidden),
        ("changed", SkipReason::Changed),
        ("bad_name", SkipReason::BadName),
    ];
    Ok(Skip {
        when: field.optional("when", |f| f.list(|f| f.choice(&reasons)))?.unwrap_or_default(),
        max: field.optional("max", |f| f.number(0..=u32::MAX))?,
    })
}

fn delete(field: &Field) -> Parsed<Delete> {
    field.only(&["max", "keep_in", "allow_empty_source"])?;
    let max = |text: &str| {
        let max = match text.strip_suffix('%') {
            Some(share) => share.trim().parse().ok().filter(|n| (0.0..=100.0).contains(n)).map(DeleteMax::Percent),
            None => text.parse().ok().map(DeleteMax::Files),
        };
        max.ok_or_else(|| format!("{text:?} is not a file count or a percentage; use a value like 100 or \"5%\""))
    };
    let folder = |text: &str| match text.split('/').next() {
        Some(first) if !first.is_empty() && !first.contains('{') => path::relative(text),
        _ => Err("the path must start with a fixed directory inside the destination, like .trash/{date}".to_owned()),
    };
    Ok(Delete {
        max: field.optional("max", |f| f.parsed(max))?.unwrap_or(DeleteMax::Percent(50.0)),
        keep_in: field.optional("keep_in", |f| f.parsed(folder))?,
        allow_empty_source: field.optional("allow_empty_source", Field::flag)?.unwrap_or(false),
    })
}

fn limits(field: &Field) -> Parsed<Limits> {
    field.only(&["files", "bandwidth", "time_zone", "memory"])?;
    let memory = |text: &str| match parse_bytes(text).map_err(|problem| format!("{text:?} {problem}"))? {
        bytes if (96 << 20..=64 << 30).contains(&bytes) => Ok(bytes),
        _ => Err("the memory limit must be between 96MiB and 64GiB".to_owned()),
    };
    Ok(Limits {
        files: field.optional("files", |f| f.number(1..=64))?.unwrap_or(16),
        bandwidth: Timetable::parse(field)?,
        memory: field.optional("memory", |f| f.parsed(memory))?.unwrap_or(192 << 20),
    })
}
