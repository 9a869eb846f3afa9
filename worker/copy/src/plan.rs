//! Lists both ends, and pairs their files in a fixed order.

use crate::ends::Ends;
use crate::error::{Error, Kind, Result, if_present};
use crate::listing::{Key, Listing};
use crate::store::{Entry, Type, Visitor, as_folder, is_marker, split};
use relais_formats::{CopySpec, Existing, Layout, Mode, check_name};

#[derive(Default)]
pub(crate) struct Plan {
    sources: Listing,
    targets: Listing,
    pub(crate) source_folder: String,
    pub(crate) target_folder: String,
    /// Whether the target takes names that differ only by case for the same.
    pub(crate) ignores_case: bool,
    /// The longest path of a file below each folder, or nothing if the source is one file.
    pub(crate) longest_source: String,
    pub(crate) longest_target: String,
    /// Whether the target may only be written, so that nothing is known of its files.
    pub(crate) is_upload_only: bool,
}

/// A name in the target's folder, and what the two ends have for it.
pub(crate) struct Pair {
    pub(crate) key: Key,
    pub(crate) source: Option<Entry>,
    pub(crate) target: Option<Entry>,
    /// Whether an earlier file of the source goes to the same name.
    pub(crate) collides: bool,
}

struct Collector<'a> {
    spec: &'a CopySpec,
    folder: &'a str,
    is_source: bool,
    listing: &'a mut Listing,
    has_seen_any: bool,
    longest: String,
}

impl Collector<'_> {
    fn is_trash(&self, name: &str) -> bool {
        let rest = self.spec.delete.trash().and_then(|trash| name.strip_prefix(trash));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl Visitor for Collector<'_> {
    fn enters(&self, folder: &str) -> bool {
        folder
            .strip_prefix(self.folder)
            .is_some_and(|name| (self.is_source || !self.is_trash(name)) && !self.spec.filter.excludes_folder(name))
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        self.has_seen_any = true;
        let Some(name) = entry.name.strip_prefix(self.folder).map(str::to_owned) else { return Ok(()) };
        let is_flat = self.spec.layout == Layout::Flatten;
        let is_taken = match entry.kind {
            _ if is_marker(&name) => false,
            _ if is_flat && !self.is_source => true,
            Type::File => (self.is_source || !self.is_trash(&name)) && self.spec.filter.takes(&name),
            _ => self.enters(&entry.name),
        };
        if is_taken && self.is_trash(&name) {
            return Err(Kind::Fatal.because(format!(
                "\"{name:.200}\" would be copied into the directory where deleted files are kept; exclude the file, \
                 or change `delete.keep_in`"
            )));
        }
        if is_taken && entry.kind == Type::File && name.len() > self.longest.len() && check_name(&name).is_ok() {
            self.longest.clone_from(&name);
        }
        // No request can safely name a file of the target that has a bad name, so it is left alone.
        if is_taken && (self.is_source || check_name(&name).is_ok()) {
            let flattens = is_flat && self.is_source && entry.kind == Type::File;
            self.listing.add(if flattens { split(&name).1 } else { &name }, entry)?;
        }
        Ok(())
    }
}

fn names_folder(path: &str) -> bool {
    split(path).1.is_empty()
}

/// Takes the result of a look at the target. Returns `None` if that is forbidden, and the copy can do without it.
fn if_allowed<T>(spec: &CopySpec, result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == Kind::Forbidden && spec.mode == Mode::Copy => match spec.existing {
            Existing::Overwrite => Ok(None),
            _ => Err(error
                .kind
                .because(error.message + ", or set `existing` to `overwrite` if the account is upload-only")),
        },
        result => result.map(Some),
    }
}

/// Returns the path that the source gets in the target, if it is one file.
async fn target_of_file(ends: &Ends, spec: &CopySpec) -> Result<String> {
    let path = &ends.target_path;
    if_allowed(spec, ends.target.check(split(path).0).await)?;
    if !names_folder(path) {
        let found = if_allowed(spec, if_present(ends.target.stat(path).await))?.flatten();
        if found.is_none_or(|found| found.kind != Type::Folder) {
            return Ok(path.clone());
        }
        if_allowed(spec, ends.target.check(&as_folder(path)).await)?;
    }
    check_name(&ends.file_name).map_err(|_| {
        Kind::Fatal.because(
            "the source path has no file name and is not an index page; add a file name to the destination path",
        )
    })?;
    Ok(as_folder(path) + &ends.file_name)
}

impl Plan {
    /// Makes the plan. `may_be_moved` says that another shard or attempt may have moved the whole source already.
    pub(crate) async fn make(ends: &Ends, spec: &CopySpec, may_be_moved: bool) -> Result<Self> {
        let path = &ends.source_path;
        if ends.source_store.is_none() {
            // The form of a URL does not tell a file from a folder.
            let found = ends.source.stat(path).await.map_err(Error::of_source)?;
            if found.kind == Type::File {
                return Self::of_file(ends, spec, found).await;
            }
        } else if !names_folder(path) {
            match ends.source.stat(path).await {
                Ok(file) if file.kind == Type::File => return Self::of_file(ends, spec, file).await,
                Err(error) if error.kind == Kind::Failed => return Err(error.of_source()),
                Err(error) if error.kind == Kind::Missing && may_be_moved => {
                    let name = target_of_file(ends, spec).await.map_err(Error::of_target)?;
                    if ends.target.stat(&name).await.is_ok_and(|found| found.kind == Type::File) {
                        return Ok(Self::default());
                    }
                }
                // A listing gives the better error, because the answer to HEAD has no body.
                _ => {}
            }
        }
        Self::of_folder(ends, spec, may_be_moved).await
    }

    async fn of_file(ends: &Ends, spec: &CopySpec, file: Entry) -> Result<Self> {
        let path = target_of_file(ends, spec).await.map_err(Error::of_target)?;
        if ends.source_store.as_ref().is_some_and(|store| store.address() + &file.name == ends.target.address() + &path)
        {
            return Err(Error::overlap());
        }
        let (folder, name) = split(&path);
        let mut plan =
            Self { source_folder: split(&file.name).0.to_owned(), target_folder: folder.to_owned(), ..Self::default() };
        if spec.layout == Layout::Merge || spec.filter.takes(&ends.file_name) {
            plan.sources.add(name, file)?;
            let found = if_allowed(spec, if_present(ends.target.stat(&path).await)).map_err(Error::of_target)?;
            if let Some(found) = found.flatten() {
                plan.targets.add(name, found)?;
            }
        }
        Ok(plan)
    }

    async fn of_folder(ends: &Ends, spec: &CopySpec, may_be_moved: bool) -> Result<Self> {
        let (source_folder, target_folder) = (as_folder(&ends.source_path), as_folder(&ends.target_path));
        let from = ends.source_store.as_ref().map(|store| store.address() + &source_folder);
        let to = ends.target.address() + &target_folder;
        let inner = from.as_ref().and_then(|from| to.strip_prefix(from).or_else(|| from.strip_prefix(&to)));
        if inner.is_some_and(|inner| inner.is_empty() || !spec.filter.excludes_folder(inner.trim_end_matches('/'))) {
            return Err(Error::overlap());
        }
        let (mut sources, mut targets) = (Listing::default(), Listing::default());
        let collector = |folder, is_source, listing| Collector {
            spec,
            folder,
            is_source,
            listing,
            has_seen_any: false,
            longest: String::new(),
        };
        let about_source = |error: Error| match &from {
            Some(from) => error.about(&format!("source {}", from.trim_end_matches('/'))),
            None => error.of_source(),
        };
        let mut found = collector(&source_folder, true, &mut sources);
        ends.source.list(&source_folder, &mut found).await.map_err(about_source)?;
        if !found.has_seen_any && !names_folder(&ends.source_path) && !may_be_moved {
            // In an object store, a mistyped name looks like an empty folder.
            ends.source.stat(&ends.source_path).await.map_err(about_source)?;
        }
        let mut present = collector(&target_folder, false, &mut targets);
        let listed = if_present(ends.target.list(&target_folder, &mut present).await);
        let is_upload_only = if_allowed(spec, listed).map_err(Error::of_target)?.is_none();
        let (longest_source, longest_target) = (found.longest, present.longest);
        Ok(Self {
            sources,
            targets,
            source_folder,
            target_folder,
            ignores_case: false,
            longest_source,
            longest_target,
            is_upload_only,
        })
    }

    pub(crate) fn is_of_folder(&self) -> bool {
        !self.longest_source.is_empty()
    }

    pub(crate) fn pairs(&self) -> Result<impl Iterator<Item = Result<Pair>>> {
        let (mut sources, mut targets) = (self.sources.cursor()?, self.targets.cursor()?);
        let order = |a: &Key, b: &Key| if self.ignores_case { a.folded.cmp(&b.folded) } else { a.cmp(b) };
        let mut last: Option<Key> = None;
        let mut next = move || {
            let order_of_heads = sources.peek().zip(targets.peek()).map(|(source, target)| order(source, target));
            let (source_key, source) =
                if order_of_heads.is_none_or(|order| order.is_le()) { sources.pop()? } else { None }.unzip();
            let (target_key, target) =
                if order_of_heads.is_none_or(|order| order.is_ge()) { targets.pop()? } else { None }.unzip();
            Ok(source_key.or(target_key).map(|key| {
                let collides = last.replace(key.clone()).is_some_and(|last| order(&last, &key).is_eq());
                Pair { key, source, target, collides }
            }))
        };
        Ok(std::iter::from_fn(move || next().transpose()))
    }
}
