//! `relais export`: writes the objects of a cluster as files for `relais apply`.

use super::documents::PROJECT_FILE;
use super::file_lists::{CONTENTS_OF, is_file_list};
use super::writer;
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::job_files::transfer;
use crate::shared::output::Format;
use crate::work::submit::input::tree::Node;
use crate::work::submit::input::yaml;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use relais_client::url::Query;
use relais_client::{Client, Request};
use relais_protocol::access::redaction::HIDDEN;
use relais_protocol::jobs::file::JobFile;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

/// Export workflows, services, schedules, queues, connections and channels as YAML for `relais apply`
#[derive(clap::Args)]
#[command(after_help = "\
The export refers to secrets by name and doesn't include their values.

Examples:
  relais export
  relais export orders --project orders")]
pub(crate) struct Export {
    /// Write the documents and their files to this directory, which must be new or empty [default: print the documents]
    #[arg(value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Export only this project's objects
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(Deserialize)]
struct Exported {
    documents: Vec<Box<RawValue>>,
    files: BTreeMap<String, String>,
}

/// Each set is written once, into this folder. It is hidden, so that `apply` takes none of its YAML files for a document.
const SETS_FOLDER: &str = ".files";

/// The files of one document.
#[derive(Default)]
struct Files {
    /// Their hashes, and whether they are programs, by their paths.
    single: BTreeMap<String, (String, bool)>,
    /// The hashes of the lists.
    sets: BTreeSet<String>,
}

fn folder_of_set(hash: &str) -> String {
    format!("{SETS_FOLDER}/{hash:.16}")
}

async fn write_set(
    client: &Client,
    folder: &Path,
    hash: &str,
    lists: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    let own = folder_of_set(hash);
    let gone = || {
        Failure::Local(format!("the node didn't send all of the files for {own}; export again into a new directory"))
    };
    let files = transfer::members(&content_of(hash, lists).ok_or_else(gone)?)?;
    let contents = transfer::download(client, &files).await?;
    for file in files {
        let content = contents.get(&file.sha256).ok_or_else(gone)?;
        write(folder, &format!("{own}/{}", file.path), content, file.mode & 0o100 != 0)?;
    }
    Ok(())
}

/// Returns a file of the response. An empty file is not stored, so the response lacks it.
fn content_of(hash: &str, contents: &BTreeMap<String, String>) -> Option<Vec<u8>> {
    if hash == relais_spec::job::hash(&[]).to_string() {
        return Some(Vec::new());
    }
    STANDARD.decode(contents.get(hash)?).ok()
}

impl Export {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, mut query) = (self.options.printer(), Query::default());
        if let Some(folder) =
            self.folder.as_ref().filter(|folder| fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some()))
        {
            return Err(Failure::Usage(format!(
                "{} is not empty; specify a new directory so that no files are overwritten",
                folder.display()
            )));
        }
        self.project.iter().for_each(|project| query.append_pair("project", project));
        query.append_pair("contents", &self.folder.is_some().to_string());
        let response = self.options.client()?.send(&Request::get(query.path("/v1/export"))).await?;
        if self.folder.is_none() && printer.format != Format::Table {
            return printer.json(&response).map(|()| 0);
        }
        let Exported { documents, files: contents } = response.json()?;
        let mut sets = BTreeSet::new();
        for (number, json) in documents.iter().enumerate() {
            let node = yaml::read(json.get()).map_err(Failure::Local)?.remove(0);
            let Node::Map(entries) = &*node else { continue };
            let Some((kind, name)) = entries.first().map(|(kind, name)| (kind, name.as_text())) else { continue };
            if json.get().contains(HIDDEN) {
                tell!(
                    "relais: warning: the {kind} {name} has hidden values; they are exported as `{HIDDEN}`, a placeholder \
                     that only works on this cluster"
                );
            }
            let mut files = Files::default();
            let text = writer::write(&tidied(
                &node,
                &mut Vec::new(),
                self.folder.is_some().then_some((&mut files, &contents)),
            ));
            let Some(folder) = &self.folder else {
                printer.bytes(format!("{}{text}", if number == 0 { "" } else { "---\n" }).as_bytes())?;
                continue;
            };
            let own = format!("{kind}s/{name}");
            let is_alone = files.single.is_empty() && files.sets.is_empty();
            write(
                folder,
                &if is_alone { format!("{own}.yaml") } else { format!("{own}/{name}.{kind}.yaml") },
                text.as_bytes(),
                false,
            )?;
            sets.extend(files.sets);
            for (path, (hash, is_program)) in files.single {
                let content = content_of(&hash, &contents).ok_or_else(|| {
                    Failure::Local(format!("the node didn't send {own}/{path}; export again into a new directory"))
                })?;
                write(folder, &format!("{own}/{path}"), &content, is_program)?;
            }
        }
        if let Some(folder) = &self.folder {
            for hash in &sets {
                write_set(&self.options.client()?, folder, hash, &contents).await?;
            }
            self.project
                .iter()
                .try_for_each(|name| write(folder, PROJECT_FILE, format!("project: {name}\n").as_bytes(), false))?;
            printer.line(&format!("exported {} objects to {}", documents.len(), folder.display()))?;
        }
        Ok(0)
    }
}

fn write(folder: &Path, path: &str, content: &[u8], is_program: bool) -> Result<(), Failure> {
    let whole = folder.join(path);
    let create = || {
        if !Path::new(path).components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(std::io::Error::other("the path is outside the export directory"));
        }
        fs::create_dir_all(whole.parent().unwrap_or(folder))?;
        fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(if is_program { 0o755 } else { 0o644 })
            .open(&whole)?
            .write_all(content)
    };
    create().map_err(|error| Failure::Local(format!("can't write {}: {error}", whole.display())))
}

/// Leaves out the fields without a value. With `files`, it replaces each file by its path, and collects them there.
fn tidied(
    node: &Rc<Node>,
    path: &mut Vec<String>,
    mut files: Option<(&mut Files, &BTreeMap<String, String>)>,
) -> Rc<Node> {
    let is_data = path.first().is_some_and(|key| key == "steps" || key == "on" || key == "params" || key == "env")
        || path.iter().any(|key| ["payload", "metadata", "inputs"].contains(&key.as_str()));
    Rc::new(match (&**node, &mut files) {
        (Node::List(items), Some((files, contents))) if is_file_list(path) => {
            Node::List(items.iter().map(|file| as_path(file, files, contents)).collect())
        }
        (Node::Map(entries), _) => {
            let mut kept = Vec::new();
            for (key, value) in entries {
                path.push(key.clone());
                let value = tidied(value, path, files.as_mut().map(|(files, contents)| (&mut **files, *contents)));
                path.pop();
                let is_empty = match &*value {
                    Node::Plain { json, .. } => json == "null",
                    Node::Map(entries) => entries.is_empty() && key != "payload",
                    // An empty list of channels says that nobody hears.
                    Node::List(items) => items.is_empty() && key != "to",
                    Node::Text(_) => false,
                };
                kept.extend((is_data || !is_empty).then(|| (key.clone(), value)));
            }
            Node::Map(kept)
        }
        _ => return node.clone(),
    })
}

/// Returns the path of a file. If another file of the document has that path, returns the file with its content.
fn as_path(file: &Rc<Node>, files: &mut Files, contents: &BTreeMap<String, String>) -> Rc<Node> {
    let [path, hash, mode] =
        ["path", "sha256", "mode"].map(|field| file.get(field).map_or("", |value| value.as_text()).to_owned());
    if path == JobFile::SET_PATH {
        let folder = Node::Text(format!("../../{}", folder_of_set(&hash)));
        files.sets.insert(hash);
        return Rc::new(Node::Map(vec![(CONTENTS_OF.to_owned(), Rc::new(folder))]));
    }

    let own = (hash, u32::from_str_radix(&mode, 8).is_ok_and(|mode| mode & 0o100 != 0));
    if *files.single.entry(path.clone()).or_insert_with(|| own.clone()) == own {
        // Otherwise the name would be read as an exclusion.
        return Rc::new(Node::Text(if path.starts_with('!') { format!("./{path}") } else { path }));
    }
    let fields = [("path", path), ("mode", mode), ("base64", contents.get(&own.0).cloned().unwrap_or_default())];
    Rc::new(Node::Map(fields.map(|(field, text)| (field.to_owned(), Rc::new(Node::Text(text)))).into()))
}
