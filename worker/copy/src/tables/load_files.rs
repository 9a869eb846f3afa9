//! Lists the files of a load, and reads what their paths say about their rows.

use super::{Attempt, INCOMPLETE};
use crate::error::{Kind, Result};
use crate::listing::Listing;
use crate::store::{Entry, Type, Visitor, as_folder, is_hidden, split};
use percent_encoding::percent_decode_str;
use relais_formats::{FileType, Filter, check_name};

/// The value in the name of a folder that stands for NULL.
const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";
/// The folders with the logs of tables whose files also have deleted rows.
const TABLE_LOGS: [(&str, &str); 2] = [("_delta_log", "Delta"), (".hoodie", "Hudi")];

/// Returns the columns and values that the folders of a file name, like `country=DE`.
pub(super) fn partition_of(path: &str) -> Vec<(String, Option<String>)> {
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let pairs = split(path).0.split('/').filter_map(|folder| folder.split_once('='));
    pairs.map(|(name, value)| (decoded(name), (value != NULL_PARTITION).then(|| decoded(value)))).collect()
}

/// Lists the files that match the patterns.
pub(super) async fn list(attempt: &Attempt<'_>) -> Result<Listing> {
    let (path, filter) = (&attempt.files.path, &attempt.spec.filter);
    let file_type = attempt.table.format.kind;
    let mut found = Found { filter, file_type, folder: as_folder(path), listing: Listing::default(), any: false };
    let (name, is_web) = (split(path).1, attempt.files.store.is_none());
    if is_web || !name.is_empty() {
        match attempt.files.source.stat(path).await {
            Ok(file) if file.kind == Type::File => {
                found.add(if name.is_empty() { "download" } else { name }, file)?;
                return Ok(found.listing);
            }
            Err(error) if is_web || error.kind == Kind::Failed => return Err(error),
            _ => {}
        }
    }
    match attempt.files.source.list(&as_folder(path), &mut found).await {
        // A copy without new data doesn't create its folder.
        Err(error) if error.kind == Kind::Missing && attempt.task.expects_no_rows => {}
        listed => listed?,
    }
    if !found.any && !may_be_empty(attempt) {
        return Err(Kind::Missing.because("there are no files to load; check the path and the patterns"));
    }
    Ok(found.listing)
}

/// Returns whether it is no mistake if there is nothing to load: no file is new, or an earlier step has kept an empty folder.
pub(super) fn may_be_empty(attempt: &Attempt<'_>) -> bool {
    let is_empty_folder =
        || std::fs::read_dir(format!("/{}", attempt.files.path)).is_ok_and(|mut all| all.next().is_none());
    attempt.spec.filter.since.is_some()
        || attempt.task.expects_no_rows
        || attempt.spec.reads_artifacts() && is_empty_folder()
}

struct Found<'a> {
    filter: &'a Filter,
    file_type: FileType,
    folder: String,
    listing: Listing,
    /// Whether a file matches the patterns.
    any: bool,
}

impl Found<'_> {
    fn add(&mut self, name: &str, file: Entry) -> Result<()> {
        self.any = true;
        self.listing.add(name, file)
    }

    fn is_visible(&self, folder: &str) -> bool {
        !is_hidden(folder) && !self.filter.excludes_folder(folder)
    }

    /// Returns the table format whose log has this file, unless the patterns exclude it.
    fn table_format(&self, name: &str) -> Option<&'static str> {
        let (folder, last) = split(name);
        let (above, inner) = split(folder.trim_end_matches('/'));
        let of_log = TABLE_LOGS.iter().find(|(log, _)| *log == inner).map(|(_, format)| *format);
        let format = of_log.or((inner == "metadata" && last.contains(".metadata.json")).then_some("Iceberg"))?;
        (!is_hidden(above) && !self.filter.excludes_folder(folder.trim_end_matches('/'))).then_some(format)
    }
}

impl Visitor for Found<'_> {
    fn enters(&self, folder: &str) -> bool {
        let is_log = |name| TABLE_LOGS.iter().any(|(log, _)| *log == split(name).1);
        folder.strip_prefix(&self.folder).is_some_and(|name| self.is_visible(name) || is_log(name))
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        let Some(name) = entry.name.strip_prefix(&self.folder).map(str::to_owned) else { return Ok(()) };
        let (folder, last) = split(&name);
        if last == INCOMPLETE && (folder.is_empty() || self.is_visible(folder.trim_end_matches('/'))) {
            return Err(Kind::Failed.because(format!(
                "\"{name:.200}\" indicates that an export hasn't finished; wait for the export, or run it again"
            )));
        }
        if let Some(format) = self.table_format(&name) {
            return Err(Kind::Fatal.because(format!(
                "\"{name:.200}\" indicates a table in {format} format, whose data files may still contain deleted \
                 rows; export the table to plain files with a tool that supports {format}"
            )));
        }
        // Excel keeps such a lock file beside each open workbook.
        if self.file_type == FileType::Xlsx && last.starts_with("~$") {
            return Ok(());
        }
        let is_taken = match entry.kind {
            Type::File | Type::Special => !is_hidden(&name) && self.filter.takes(&name),
            Type::Folder | Type::Unreadable => self.is_visible(&name),
        };
        let problem = match check_name(&name) {
            _ if !is_taken => return Ok(()),
            Ok(()) if entry.kind == Type::File => return self.add(&name, entry),
            Ok(()) => "is not a readable file or directory",
            Err(problem) => problem,
        };
        Err(Kind::Fatal.because(format!("\"{name:.200}\" {problem}; remove or exclude it")))
    }
}
