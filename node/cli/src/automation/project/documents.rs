//! Reads the YAML documents of a file or a folder, with the files that they name.

use super::file_lists::FileLists;
use super::ignored::Ignored;
use super::mistake::Mistake;
use super::sent::{Lookalike, Role, Sent};
use super::variables::{Values, Variables};
use super::{kinds, numbers, positions, scripts, sql_files};
use crate::shared::failure::{Failure, one_line};
use crate::shared::job_files::bundle::Bundle;
use crate::shared::job_files::finder::{Finder, IgnoredFiles, is_virtual_environment};
use crate::shared::job_files::transfer::{self, Stock};
use crate::shared::output::Printer;
use crate::work::submit::input::tree::Node;
use crate::work::submit::input::{pitfalls, yaml};
use relais_client::Client;
use relais_protocol::queues::queue::QueuePattern;
use relais_spec::default_queue;
use relais_spec::project::{DEFAULT_ENVIRONMENT, only_queue};
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The file that names a project.
pub(super) const PROJECT_FILE: &str = "relais.yaml";

/// A document.
pub(crate) struct Document {
    /// Its JSON text, which names files by their hashes. Call [`send_files`] before it goes to a cluster.
    pub(crate) json: String,
    lists: FileLists,
    file: Rc<File>,
    /// Its number in the file, from 0.
    number: usize,
}

struct File {
    path: PathBuf,
    text: String,
}

/// The documents of a path.
pub(crate) struct Documents {
    pub(super) project: Option<Project>,
    pub(crate) all: Vec<Document>,
    pub(super) lookalikes: Vec<Lookalike>,
    pub(super) warnings: Vec<String>,
    /// Why some files could not be read.
    pub(super) mistakes: Vec<String>,
}

/// The project that a path belongs to.
pub(super) struct Project {
    pub(super) name: String,
    /// The queues that own it, if its file says so.
    pub(super) queues: Option<Vec<QueuePattern>>,
    /// That path, from the folder of the project.
    part: PathBuf,
    ignored: Ignored,
    pub(super) root: PathBuf,
    git_ignored: IgnoredFiles,
    variables: Variables,
    file: Rc<File>,
}

impl Project {
    pub(super) fn is_whole(&self) -> bool {
        self.part.as_os_str().is_empty()
    }
}

impl Document {
    /// Returns a message that begins with the file, the line and the column of a value.
    pub(crate) fn message(&self, pointer: &str, detail: &str) -> String {
        self.file.message(self.number, pointer, detail)
    }
}

/// Returns the files that documents name.
pub(super) fn bundles_of(documents: &[Document]) -> Vec<&Bundle> {
    documents.iter().flat_map(|document| document.lists.bundles()).collect()
}

/// Stores the files of these documents that the cluster lacks.
///
/// # Errors
/// If the cluster does not take them.
pub(crate) async fn send_files(
    client: &Client,
    printer: Printer,
    documents: &[Document],
    dry_run: bool,
) -> Result<Stock, Failure> {
    transfer::upload(client, printer, &bundles_of(documents), dry_run).await
}

impl File {
    fn read(path: &Path) -> Result<(Rc<Self>, Vec<Rc<Node>>), Failure> {
        let wrong = |why: &dyn ToString| Failure::Usage(format!("{}: {}", path.display(), why.to_string()));
        let bytes = fs::read(path).map_err(|error| {
            Failure::Usage(format!("can't read {}: {error}; specify a readable YAML file", path.display()))
        })?;
        let text = relais_protocol::text::decode(&bytes).map_err(|error| wrong(&error))?.into_owned();
        let nodes = yaml::read(&text).map_err(|why| {
            let (why, place) = why.rsplit_once(" at line ").unwrap_or((&why, "1"));
            let (line, column) = place.split_once(" column ").unwrap_or((place, "1"));
            let has_expression = line.parse().ok().and_then(|line: usize| text.lines().nth(line.saturating_sub(1)));
            let hint = if has_expression.is_some_and(|line| line.contains("${{")) {
                "; quote any value that contains `${{`"
            } else {
                ""
            };
            Failure::Usage(format!("{}:{line}:{column}: invalid YAML: {why}{hint}", path.display()))
        })?;
        Ok((Rc::new(Self { path: path.to_owned(), text }), nodes))
    }

    fn message(&self, document: usize, pointer: &str, detail: &str) -> String {
        let (line, column) = positions::find(&self.text, document, pointer);
        let field = pointer
            .split('/')
            .skip(1)
            .map(|key| key.replace("~1", "/").replace("~0", "~"))
            .collect::<Vec<_>>()
            .join(".");
        let field = if field.is_empty() { field } else { field + ": " };
        one_line(&format!("{}:{line}:{column}: {field}{detail}", self.path.display()))
    }
}

impl Documents {
    /// Reads a file, or all YAML files in a folder and below it. Prints the warnings about them.
    ///
    /// # Errors
    /// If one of them can't be read, or there is no document.
    pub(crate) fn read(path: &Path, environment: Option<&str>) -> Result<Self, Failure> {
        let mut documents = Self::read_all(path, environment)?;
        let known =
            documents.project.as_ref().map(|project| project.variables.environments().join(", ")).unwrap_or_default();
        if environment.is_none() && !known.is_empty() {
            tell!(
                "relais: no --env given, so using the top-level `vars`; {PROJECT_FILE} also defines these environments: \
                {known}"
            );
        }
        if let Some(last) = documents.mistakes.pop() {
            documents.mistakes.iter().for_each(|mistake| tell!("relais: {mistake}"));
            return Err(Failure::Usage(last));
        }

        documents.warnings.iter().for_each(|warning| tell!("{warning}"));
        Ok(documents)
    }

    /// Returns the document of a pointer into a request with all of them, and the pointer into that document.
    pub(super) fn place(&self, pointer: &str) -> Option<(&Document, String)> {
        let rest = pointer.strip_prefix("/documents/")?;
        let (number, pointer) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        Some((self.all.get(number.parse::<usize>().ok()?)?, pointer.to_owned()))
    }

    /// Returns a message about the value at such a pointer.
    pub(super) fn message(&self, pointer: &str, detail: &str) -> String {
        match self.place(pointer) {
            Some((document, pointer)) => document.message(&pointer, detail),
            None => format!("relais: {detail}"),
        }
    }

    /// Like [`Documents::read`], but prints nothing, and goes on after a file with a mistake.
    pub(super) fn read_all(path: &Path, environment: Option<&str>) -> Result<Self, Failure> {
        let project = project_of(path)?;
        let values = project.as_ref().map_or(&Variables::default(), |project| &project.variables).values(environment);
        let mut values = values.map_err(|why| Failure::Usage(format!("--env: {why}")))?;

        let is_ignored = |found: &Path| {
            let below = found.strip_prefix(path).unwrap_or(found);
            project.as_ref().is_some_and(|project| project.ignored.has(&project.part.join(below)))
        };
        let mut paths = Vec::new();
        let mut warnings = Vec::new();
        if path.is_dir() {
            find_files(path, &is_ignored, &mut paths, &mut warnings)?;
        } else {
            paths.push(path.to_owned());
        }

        let mut sent = Sent::default();
        let mut finder =
            project.as_ref().map(|project| Finder::of_project(&project.root, project.git_ignored)).unwrap_or_default();
        let read: Vec<_> = paths.iter().map(|path| read_file(path, &mut sent, &mut finder, &mut values)).collect();
        let mut all: Vec<Document> = Vec::new();
        let mut lookalikes = Vec::new();
        let mut mistakes = Vec::new();
        for (path, content) in paths.iter().zip(read) {
            match sent.role_of(path) {
                Role::Data(found) if paths.len() > 1 => lookalikes.extend(found),
                _ => match content {
                    Ok((documents, of_file)) => {
                        all.extend(documents);
                        warnings.extend(of_file);
                    }
                    Err(failure) => mistakes.push(failure.to_string()),
                },
            }
        }

        // The cluster does the same for `apply`, but `check` and `run FILE` must see the queue too.
        if let Some(queue) = project.as_ref().and_then(|project| only_queue(project.queues.as_ref()?)) {
            for document in &mut all {
                if let Some(filled) = default_queue::in_document(&document.json, &queue) {
                    document.json = filled;
                }
            }
        }

        let mut seen = HashSet::new();
        let of_files = bundles_of(&all).into_iter().flat_map(|bundle| &bundle.warnings);
        warnings.extend(of_files.filter(|warning| seen.insert(String::clone(warning))).cloned());

        for Lookalike { path, kind, name } in &lookalikes {
            warnings.push(format!(
                "{}: warning: the {kind} `{name}` was not applied, because this file appears in a `files` list and is \
                 uploaded as data; move the file, or list it under `ignore` in {PROJECT_FILE}",
                path.display()
            ));
        }
        if let Some(project) = &project
            && project.is_whole()
            && mistakes.is_empty()
        {
            let pointer = format!("/environments/{}", environment.unwrap_or_default());
            for name in &values.unread {
                let detail = format!(
                    "warning: `{name}` is not in the top-level `vars`, and no document uses it; check its spelling"
                );
                warnings.push(project.file.message(0, &pointer, &detail));
            }
        }

        if all.is_empty() && mistakes.is_empty() {
            return Err(Failure::Usage(format!("{} contains no YAML documents; nothing was changed", path.display())));
        }
        Ok(Self {
            project,
            all,
            lookalikes,
            warnings: warnings.iter().map(|warning| one_line(warning)).collect(),
            mistakes,
        })
    }
}

/// Adds the YAML files of a folder. Hidden folders and those of other projects are left out.
fn find_files(
    folder: &Path,
    is_ignored: &dyn Fn(&Path) -> bool,
    found: &mut Vec<PathBuf>,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    let entries =
        fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>());
    let mut entries = entries.map_err(|error| Failure::Usage(format!("can't read {}: {error}", folder.display())))?;
    entries.sort();
    for path in entries {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        if name.starts_with('.') || name == PROJECT_FILE || path.join(PROJECT_FILE).exists() || is_ignored(&path) {
            continue;
        }
        if is_virtual_environment(&path) {
            continue;
        }
        if path.is_dir() && path.is_symlink() {
            let detail = "is a symlink to a directory, so it was skipped; if that is intended, list it under `ignore`";
            warnings.push(format!("relais: warning: {} {detail}", path.display()));
        } else if path.is_dir() {
            find_files(&path, is_ignored, found, warnings)?;
        } else if name.ends_with(".yaml") || name.ends_with(".yml") {
            found.push(path);
        }
    }
    Ok(())
}

/// Returns the environments in which the documents of a path are meant to work.
pub(super) fn environments_of(path: &Path) -> Result<Vec<String>, Failure> {
    let variables = project_of(path)?.map(|project| project.variables).unwrap_or_default();
    let plain = variables.work_without_environment().then_some(DEFAULT_ENVIRONMENT);
    Ok(plain.into_iter().chain(variables.environments()).map(str::to_owned).collect())
}

/// Returns the cluster that an environment of a path's project names.
pub(super) fn cluster_of(path: &Path, environment: &str) -> Result<Option<String>, Failure> {
    let field = project_of(path)?.and_then(|project| project.variables.cluster_of(environment));
    let Some(field) = field else { return Ok(None) };

    let spellings = ["vars.cluster", "vars['cluster']", "vars[\"cluster\"]"];
    let reads_it = |file: &PathBuf| {
        std::fs::read_to_string(file).is_ok_and(|text| spellings.iter().any(|spelling| text.contains(spelling)))
    };
    if field.is_variable && files_beside(path)?.iter().any(reads_it) {
        tell!(
            "relais: `cluster` is used as a variable in `{environment}`, so the target cluster is not checked; move the \
             variable under `vars`"
        );
        return Ok(None);
    }
    Ok(Some(field.name))
}

/// Returns the YAML files of a file's project. Without a project, only those in its own folder count.
pub(super) fn files_beside(file: &Path) -> Result<Vec<PathBuf>, Failure> {
    let project = project_of(file)?;
    let inside = project.as_ref().map_or(file, |project| project.file.path.as_path());
    let folder = inside.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let is_ignored = |found: &Path| match &project {
        Some(project) => project.ignored.has(found.strip_prefix(folder).unwrap_or(found)),
        None => found.is_dir(),
    };

    let mut found = Vec::new();
    find_files(folder, &is_ignored, &mut found, &mut Vec::new())?;
    Ok(found)
}

/// Finds the project file in the folder of a path, or above it.
fn project_of(path: &Path) -> Result<Option<Project>, Failure> {
    let whole = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let Some(root) = whole.ancestors().find(|folder| folder.join(PROJECT_FILE).is_file()) else { return Ok(None) };
    let (file, nodes) = File::read(&root.join(PROJECT_FILE))?;
    let wrong = |pointer: &str, why: &str| Failure::Usage(file.message(0, pointer, why));
    let usage = "must contain `project: NAME`, and may contain `queues: [NAME, …]`, `vars`, `environments`, `gitignore: true` \
        and `ignore: [PATTERN, …]`";
    let [settings] = &nodes[..] else { return Err(wrong("", usage)) };
    let Node::Map(entries) = &**settings else { return Err(wrong("", usage)) };
    let name = settings.get("project").ok_or_else(|| wrong("", usage))?.as_text().to_owned();

    let mut queues = None;
    let mut ignored = Ignored::default();
    let mut git_ignored = IgnoredFiles::default();
    for (key, value) in entries {
        match (key.as_str(), &**value) {
            ("project" | "vars" | "environments", _) => {}
            ("gitignore", Node::Plain { json, .. }) if json == "true" => git_ignored = IgnoredFiles::LeftOut,
            ("gitignore", Node::Plain { json, .. }) if json == "false" => git_ignored = IgnoredFiles::Sent,
            ("queues", Node::List(names)) => {
                let parse = |(at, name): (usize, &Rc<Node>)| {
                    QueuePattern::parse(name.as_text()).map_err(|why| wrong(&format!("/queues/{at}"), &why))
                };
                queues = Some(names.iter().enumerate().map(parse).collect::<Result<_, _>>()?);
            }
            ("ignore", Node::List(patterns)) => {
                for (at, pattern) in patterns.iter().enumerate() {
                    ignored.add(pattern.as_text()).map_err(|why| wrong(&format!("/ignore/{at}"), &why))?;
                }
            }
            _ => return Err(wrong(&format!("/{key}"), &format!("this file {usage}"))),
        }
    }
    let variables = Variables::read(settings).map_err(|(pointer, why)| wrong(&pointer, &why))?;
    Ok(Some(Project {
        name,
        queues,
        part: whole.strip_prefix(root).unwrap_or(&whole).to_owned(),
        ignored,
        root: root.to_owned(),
        git_ignored,
        variables,
        file,
    }))
}

/// Returns the documents of a file, and the warnings about them.
fn read_file(
    path: &Path,
    sent: &mut Sent,
    finder: &mut Finder,
    values: &mut Values,
) -> Result<(Vec<Document>, Vec<String>), Failure> {
    let (file, nodes) = File::read(path)?;
    pitfalls::check(&path.display().to_string(), &file.text).map_err(Failure::Usage)?;

    let mut warnings = Vec::new();
    let mut documents = Vec::new();
    for (number, node) in nodes.iter().enumerate() {
        let node = numbers::with_items_as_written(node);
        let node = numbers::with_string_params_as_written(&node);

        let wrong = |pointer: &str, why: &str| Failure::Usage(file.message(number, pointer, why));
        let located = |(pointer, why): Mistake| wrong(&pointer, &why);
        numbers::check(&node).map_err(located)?;
        let node = values.put_into(&node).map_err(located)?;
        // A variable can choose the file of SQL, and that file can read further ones.
        let node = sql_files::read_into(&node, path.parent().unwrap_or(path)).map_err(located)?;
        let node = values.put_into(&node).map_err(located)?;

        let (lists, with_hashes) = FileLists::read(&node, path, sent, finder).map_err(located)?;
        for (pointer, detail) in scripts::warnings(&node, &lists, path.parent().unwrap_or(path)) {
            warnings.push(file.message(number, &pointer, &format!("warning: {detail}")));
        }
        let json = to_json(&with_hashes).map_err(|why| wrong("", &why))?;
        documents.push(Document { json, lists, file: file.clone(), number });
    }
    Ok((documents, warnings))
}

/// Returns the JSON text of a document.
pub(super) fn to_json(document: &Node) -> Result<String, String> {
    document.to_json(kinds::type_of(document))
}

/// Prints each error of a refused request at its place in the files. `place` finds the document of a pointer, and the rest of
/// the pointer. Returns the failure that ends the command.
pub(crate) fn refused<'a>(
    error: relais_client::Error,
    place: impl Fn(&str) -> Option<(&'a Document, String)>,
) -> Failure {
    let relais_client::Error::Refused(problem) = &error else { return error.into() };
    let message = |wrong: &relais_client::types::FieldError| {
        place(&wrong.pointer).map(|(document, pointer)| document.message(&pointer, &wrong.detail))
    };
    let messages = problem.errors.iter().map(message).collect::<Option<Vec<_>>>();
    let Some(messages) = messages.filter(|messages| !messages.is_empty()) else {
        return error.into();
    };
    messages.iter().for_each(|message| tell!("{message}"));
    if problem.status == 403 {
        let mut problem = problem.clone();
        problem.errors.clear();
        "the token does not allow this; nothing was changed".clone_into(&mut problem.detail);
        return relais_client::Error::Refused(problem).into();
    }

    // The server refuses the file of another tool as a whole, but takes `services` of Compose for a typo.
    let mut places = problem.errors.iter().filter_map(|wrong| place(&wrong.pointer));
    if places.any(|(_, pointer)| pointer.is_empty() || pointer == "/services") {
        tell!("relais: if a file is not meant for Relais, list it under `ignore` in {PROJECT_FILE}");
    }
    let count = messages.len() as u64 + problem.omitted_errors.unwrap_or(0);
    Failure::Usage(format!("{count} error{}; nothing was changed", if count == 1 { "" } else { "s" }))
}
