//! Reads the YAML documents of a file or a folder, with the files that they name.

use super::positions;
use crate::failure::{Failure, one_line};
use crate::submit::files::JobFiles;
use crate::submit::input::tree::Node;
use crate::submit::input::yaml;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

/// The file that names a project.
pub(super) const PROJECT_FILE: &str = "relais.yaml";
/// Tools leave these behind. They would change the version of a workflow from machine to machine.
const LEFTOVERS: [&str; 3] = ["__pycache__", ".git", ".DS_Store"];
/// The fields of documents that are text, whatever their value looks like. `*` stands for any key or index.
const TEXTS: [&str; 15] = [
    "workflow",
    "service",
    "with",
    "health/command/*",
    "schedule",
    "queue",
    "connection",
    "channel",
    "description",
    "alert/to/*",
    "queues/*",
    "nodes/*",
    "user",
    "database",
    "bucket",
];
/// The same in a step, in the defaults, and in a service.
const TEXTS_OF_STEP: [&str; 21] = [
    "image",
    "run",
    "command/*",
    "env/*",
    "cwd",
    "stdin",
    "user",
    "umask",
    "name",
    "queue",
    "labels/*",
    "requires/labels/*",
    "concurrency/key",
    "files/*/mode",
    "keep/*",
    "http/headers/*",
    "copy/*/path",
    "copy/from/include/*",
    "copy/from/exclude/*",
    "approval/text",
    "approval/by/*",
];

/// A document.
pub(crate) struct Document {
    /// Its JSON text.
    pub(crate) json: String,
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
    /// The project that they belong to, and whether they are all of its documents.
    pub(crate) project: Option<(String, bool)>,
    pub(crate) all: Vec<Document>,
}

impl Document {
    /// Returns a message that begins with the file, the line and the column of a value.
    pub(crate) fn message(&self, pointer: &str, detail: &str) -> String {
        self.file.message(self.number, pointer, detail)
    }
}

impl File {
    fn read(path: &Path) -> Result<(Rc<Self>, Vec<Rc<Node>>), Failure> {
        let wrong = |why: &dyn ToString| Failure::Usage(format!("{}: {}", path.display(), why.to_string()));
        let bytes = fs::read(path).map_err(|error| {
            Failure::Usage(format!("can't read {}: {error}; name a YAML file that you can read", path.display()))
        })?;
        let text = relais_protocol::text::decode(&bytes).map_err(|error| wrong(&error))?.into_owned();
        let nodes = yaml::read(&text).map_err(|why| {
            let (why, place) = why.rsplit_once(" at line ").unwrap_or((&why, "1"));
            let (line, column) = place.split_once(" column ").unwrap_or((place, "1"));
            let has_expression = line.parse().ok().and_then(|line: usize| text.lines().nth(line.saturating_sub(1)));
            let hint = if has_expression.is_some_and(|line| line.contains("${{")) {
                "; put a value with `${{` in quotes"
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
    /// Reads a file, or all YAML files in a folder and below it.
    ///
    /// # Errors
    /// If one of them can't be read, or there is no document.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let mut paths = Vec::new();
        if path.is_dir() {
            find_files(path, &mut paths)?
        } else {
            paths.push(path.to_owned())
        }
        let mut sent = BTreeSet::new();
        let read: Vec<_> = paths.iter().map(|path| read_file(path, &mut sent)).collect();
        let mut all = Vec::new();
        for (path, documents) in paths.iter().zip(read) {
            // A YAML file that travels with a step is the data of that step.
            if paths.len() == 1 || !sent.iter().any(|named| path.starts_with(named)) {
                all.extend(documents?);
            }
        }
        if all.is_empty() {
            return Err(Failure::Usage(format!("{} has no YAML document; nothing was changed", path.display())));
        }
        Ok(Self { project: project_of(path)?, all })
    }
}

/// Adds the YAML files of a folder. Hidden folders and those of other projects are left out.
fn find_files(folder: &Path, found: &mut Vec<PathBuf>) -> Result<(), Failure> {
    let entries =
        fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>());
    let mut entries = entries.map_err(|error| Failure::Usage(format!("can't read {}: {error}", folder.display())))?;
    entries.sort();
    for path in entries {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        if name.starts_with('.') || name == PROJECT_FILE || path.join(PROJECT_FILE).exists() {
            continue;
        }
        if path.is_dir() && path.is_symlink() {
            tell!("relais: warning: {} is a link to a folder, so its documents are not read", path.display());
        } else if path.is_dir() {
            find_files(&path, found)?;
        } else if name.ends_with(".yaml") || name.ends_with(".yml") {
            found.push(path);
        }
    }
    Ok(())
}

/// Finds the project file in the folder of a path, or above it.
fn project_of(path: &Path) -> Result<Option<(String, bool)>, Failure> {
    let whole = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let Some(root) = whole.ancestors().find(|folder| folder.join(PROJECT_FILE).is_file()) else { return Ok(None) };
    let (file, nodes) = File::read(&root.join(PROJECT_FILE))?;
    match nodes.iter().map(|node| &**node).collect::<Vec<_>>()[..] {
        [Node::Map(entries)] if entries.len() == 1 && entries[0].0 == "project" => {
            Ok(Some((entries[0].1.as_text().to_owned(), root == whole)))
        }
        _ => Err(Failure::Usage(file.message(0, "", "must have only one line: `project: NAME`"))),
    }
}

fn read_file(path: &Path, sent: &mut BTreeSet<PathBuf>) -> Result<Vec<Document>, Failure> {
    let (file, nodes) = File::read(path)?;
    let document = |(number, node): (usize, &Rc<Node>)| {
        let wrong = |pointer: &str, why: &str| Failure::Usage(file.message(number, pointer, why));
        let mut read = |pointer: &str, item: &Node| {
            let local = path.parent().unwrap_or(Path::new("")).join(item.as_text());
            sent.insert(local.clone());
            files_of(&local, item.as_text()).map_err(|why| wrong(pointer, &why))
        };
        let json = to_json(&*with_files(node, &mut Vec::new(), &mut read)?).map_err(|why| wrong("", &why))?;
        Ok(Document { json, file: file.clone(), number })
    };
    nodes.iter().enumerate().map(document).collect()
}

/// Returns the JSON text of a document.
pub(super) fn to_json(document: &Node) -> Result<String, String> {
    let of_steps = TEXTS_OF_STEP
        .iter()
        .flat_map(|field| [format!("steps/*/{field}"), format!("defaults/{field}"), (*field).to_owned()]);
    let texts: Vec<String> = of_steps.chain(TEXTS.map(str::to_owned)).collect();
    document.to_json(&texts.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Returns whether a document has a list of files at this path.
pub(super) fn is_file_list(path: &[String]) -> bool {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    matches!(
        path[..],
        ["files"] | ["defaults" | "job", "files"] | ["steps", _, "files"] | ["job", "on_complete", "files"]
    )
}

type ReadFiles<'a> = dyn FnMut(&str, &Node) -> Result<Vec<Value>, Failure> + 'a;

/// Replaces each path in a list of files by the files that it names.
fn with_files(node: &Rc<Node>, path: &mut Vec<String>, read: &mut ReadFiles<'_>) -> Result<Rc<Node>, Failure> {
    Ok(Rc::new(match &**node {
        Node::List(items) if is_file_list(path) => {
            let mut files = Vec::new();
            for (at, item) in items.iter().enumerate() {
                if matches!(**item, Node::Map(_)) {
                    files.push(item.clone());
                    continue;
                }
                let found = read(&format!("/{}/{at}", path.join("/")), item)?.into_iter();
                files.extend(found.map(|file| Rc::new(Node::Plain { written: String::new(), json: file.to_string() })));
            }
            Node::List(files)
        }
        Node::Map(entries) if path.len() < 3 => {
            let mut entry = |(key, value): &(String, Rc<Node>)| {
                path.push(key.clone());
                let value = with_files(value, path, read);
                Ok((path.pop().unwrap_or_default(), value?))
            };
            Node::Map(entries.iter().map(&mut entry).collect::<Result<_, Failure>>()?)
        }
        _ => return Ok(node.clone()),
    }))
}

/// Reads a file or a folder. Of the permissions, only the one that git keeps counts.
fn files_of(local: &Path, written: &str) -> Result<Vec<Value>, String> {
    let parts = Path::new(written).components().skip_while(|part| !matches!(part, Component::Normal(_)));
    let mut files = JobFiles::default();
    files.add_path(local, &parts.collect::<PathBuf>().to_string_lossy()).map_err(|failure| {
        failure
            .to_string()
            .replace("give --file a readable file", "its path begins at the folder of this file")
            .replace("; nothing was submitted", "")
    })?;
    let mut files =
        files.into_json().and_then(|list| serde_json::from_value::<Vec<Value>>(list).ok()).unwrap_or_default();
    files.retain(|file| !file["path"].as_str().unwrap_or_default().split('/').any(|part| LEFTOVERS.contains(&part)));
    for file in &mut files {
        let mode = u32::from_str_radix(file["mode"].as_str().unwrap_or_default(), 8).unwrap_or_default();
        file["mode"] = if mode & 0o100 == 0 { "0644" } else { "0755" }.into();
    }
    if files.is_empty() { Err(format!("{} has no file", local.display())) } else { Ok(files) }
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
    let Some(messages) = messages.filter(|messages| !messages.is_empty() && problem.status != 403) else {
        return error.into();
    };
    messages.iter().for_each(|message| tell!("{message}"));
    let count = messages.len() as u64 + problem.omitted_errors.unwrap_or(0);
    Failure::Usage(format!("{count} mistake{}; nothing was changed", if count == 1 { "" } else { "s" }))
}
