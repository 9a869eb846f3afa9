//! The payload of a copy job.

pub(crate) mod added;
pub(crate) mod fields;
pub(crate) mod options;
pub(crate) mod table;

use crate::bandwidth::Timetable;
use crate::connection::{Connection, Service};
use crate::cursor::{Commit, CursorSpec};
use crate::filter::{Filter, Moment};
use crate::path;
use crate::written::{Invalid, Member, Parsed, Record};
use fields::{CopyFields, DeleteFields, EndFields, LimitFields, SkipFields, SourceFields, TargetFields};
use options::{DeleteMax, Existing, Layout, Mode, SkipReason, Verify};
use relais_protocol::json_text::Json;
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
    /// All fields, with valid values. An option that depends on no other can be read from here.
    pub fields: Box<CopyFields>,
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
    Artifacts(String),
    /// A file or a folder on a web server.
    Url(String),
}

/// The field `skip`.
#[derive(Clone, Debug)]
pub struct Skip {
    /// The problems for which a file is skipped.
    pub when: Vec<SkipReason>,
    /// The most files that a shard may skip.
    pub max: Option<u32>,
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
            Self::Artifacts(_) | Self::Local(_) | Self::Url(_) => None,
        }
    }

    fn source(from: &SourceFields) -> Parsed<Self> {
        from.required(|_| from.only(&table::with_misplaced::<SourceFields, TargetFields>()))?;
        let Some(url) = from.url.optional()? else { return Self::read(&from.end) };
        if from.end.connection.is_given() || from.end.path.is_given() {
            return Err(from.url.invalid("`url` can't be combined with `connection` or `path`; use one or the other"));
        }
        Ok(Self::Url(url))
    }

    fn target(to: &TargetFields) -> Parsed<Self> {
        to.required(|_| to.only(&table::with_misplaced::<TargetFields, SourceFields>()))?;
        Self::read(&to.end)
    }

    fn read(end: &EndFields) -> Parsed<Self> {
        if end.kept.get()? && !end.connection.is_given() {
            let inside = |text: &str| path::relative(if text == "." { "" } else { text.trim_start_matches("./") });
            return end.path.required(|path| path.parsed(inside)).map(Self::Artifacts);
        }
        let Some(name) = end.connection.optional()? else {
            return end.path.required(|path| path.parsed(path::absolute)).map(Self::Local);
        };
        Ok(Self::Connection { name, path: end.path.given(|path| path.parsed(path::relative))?.unwrap_or_default() })
    }
}

impl CopySpec {
    /// Parses the payload of a job.
    ///
    /// # Errors
    /// If a field is unknown, missing or wrong, or fields contradict each other.
    pub fn parse(value: &Value) -> Result<Self, Invalid> {
        let fields = CopyFields::of(Json::of(value));
        let spec = Self::read(&fields)?;
        spec.filter.compile(&fields.from.filter)?;
        Ok(spec)
    }

    /// Like [`CopySpec::parse`], but checks only the syntax of the patterns, which is much cheaper.
    pub(crate) fn read(fields: &CopyFields) -> Result<Self, Invalid> {
        fields.check_names()?;
        let spec = Self {
            from: End::source(&fields.from)?,
            filter: Filter::read(&fields.from.filter)?,
            to: End::target(&fields.to)?,
            mode: fields.mode.get()?,
            existing: fields.existing.get()?,
            verify: fields.verify.get()?,
            layout: fields.layout.get()?,
            skip: skip(&fields.skip)?,
            delete: delete(&fields.delete)?,
            limits: limits(&fields.limits)?,
            shards: fields.shards.get()?,
            dry_run: fields.dry_run.get()?,
            table: TableCopy::read(fields)?,
            cursor: fields.cursor.given(|_| CursorSpec::read(&fields.cursor))?,
            fields: Box::new(fields.clone()),
        };
        fields.check_values()?;
        if fields.delete.is_given() && spec.mode != Mode::Sync {
            return Err(Invalid::new("/delete", "`delete` applies only in sync mode; remove it or change the mode"));
        }
        if spec.layout == Layout::Merge && (matches!(spec.mode, Mode::Sync | Mode::Move) || fields.skip.is_given()) {
            return Err(Invalid::new("/layout", "a merge can't delete or skip files; use copy mode without `skip`"));
        }
        if spec.layout == Layout::Flatten && spec.mode == Mode::Sync {
            return Err(Invalid::new(
                "/layout",
                "sync mode always preserves the directory structure; remove `layout` or use copy mode",
            ));
        }
        // A step's parameter can turn an incremental copy into a full one, which has nothing to commit.
        let has_no_cursor = !spec.is_incremental() && spec.cursor_name().is_none();
        let spec = if has_no_cursor { Self { cursor: None, ..spec } } else { spec };
        spec.check_cursor()?;
        spec.check_artifact_ends()?;
        spec.check_connections(None, None)?;
        Ok(spec)
    }

    fn check_cursor(&self) -> Parsed<()> {
        let replaces = self.load().is_some_and(|load| load.replace);
        if replaces && self.since_column().is_some() && self.commit() == Commit::Step {
            let why = "combined with `since`, this would leave only the new rows in the table; use `upsert` instead. If this \
                is a staging table, merge it in a later step of the same workflow";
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

    /// Returns the name that the author has chosen for its cursor.
    #[must_use]
    pub fn cursor_name(&self) -> Option<&str> {
        self.cursor.as_ref()?.name.as_deref()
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

    fn check_artifact_ends(&self) -> Parsed<()> {
        if !self.reads_artifacts() && !self.delivers() {
            return Ok(());
        }

        let (pointer, why) = if self.reads_artifacts() && self.delivers() {
            (
                "/to",
                "the source and destination are both artifacts; specify a `connection` or an absolute path for one of them",
            )
        } else if self.mode == Mode::Move {
            ("/mode", "artifacts are deleted along with their run, so they can't be moved; use copy mode")
        } else if self.reads_artifacts() && self.filter.since.or(self.filter.until).is_some() {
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
    pub fn reads_artifacts(&self) -> bool {
        matches!(self.from, End::Artifacts(_))
    }

    /// Returns whether later steps get its files.
    #[must_use]
    pub fn delivers(&self) -> bool {
        matches!(self.to, End::Artifacts(_))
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

fn skip(fields: &SkipFields) -> Parsed<Skip> {
    fields.check_names()?;
    Ok(Skip { when: fields.when.get()?, max: fields.max.optional()? })
}

fn delete(fields: &DeleteFields) -> Parsed<Delete> {
    fields.check_names()?;
    Ok(Delete {
        max: fields.max.get()?,
        keep_in: fields.keep_in.optional()?,
        allow_empty_source: fields.allow_empty_source.get()?,
    })
}

fn limits(fields: &LimitFields) -> Parsed<Limits> {
    fields.check_names()?;
    Ok(Limits { files: fields.files.get()?, bandwidth: Timetable::read(&fields.rate)?, memory: fields.memory.get()? })
}
