//! Reads the workflow of a trial, and finds the workflows that it calls in the files beside it.

use super::documents::{self, Document, Documents};
use crate::shared::failure::Failure;
use relais_spec::json::Json;
use relais_workflow::definition::vars::Filler;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The workflows of a trial, all with the values of one environment.
pub(crate) struct TrialFiles {
    /// The workflow of the file, and then its children.
    pub(crate) documents: Documents,
    /// The workflow of the file, parsed.
    pub(crate) definition: Value,
}

fn parsed(document: &Document) -> Result<Value, Failure> {
    serde_json::from_str(&document.json).map_err(|error| Failure::Usage(document.message("", &error.to_string())))
}

/// Keeps the workflows whose names pass a test.
fn keep_workflows(documents: &mut Documents, is_wanted: impl Fn(&Value) -> bool) -> Result<(), Failure> {
    for document in std::mem::take(&mut documents.all) {
        if parsed(&document)?.get("workflow").is_some_and(&is_wanted) {
            documents.all.push(document);
        }
    }
    Ok(())
}

/// Returns the names of the workflows that a definition calls.
fn calls_of(definition: &Value) -> Result<Vec<String>, Failure> {
    let filler = Filler::new(Json::of(&definition["vars"]));
    let mut names = Vec::new();
    for (_, step) in definition["steps"].as_object().into_iter().flatten() {
        let call = &step["workflow"];
        let Some(written) = call["name"].as_str().or(call.as_str()) else { continue };
        let name = filler.fill(written).map_err(Failure::Usage)?.unwrap_or_else(|| written.into());
        names.extend(name.as_str().map(String::from));
    }
    Ok(names)
}

/// Looks only at the text, because reading a document also reads all of its `files`.
fn may_define(file: &Path, name: &str) -> bool {
    // The reader of documents says what is wrong with a file.
    let Ok(text) = std::fs::read_to_string(file) else { return true };
    let has_chosen_name = text.lines().any(|line| line.contains("workflow") && line.contains("${{"));
    has_chosen_name || text.contains("workflow") && text.contains(name)
}

fn find_child(files: &[PathBuf], name: &str, environment: Option<&str>) -> Result<Documents, Failure> {
    let mut found = Vec::new();
    let mut mistakes = Vec::new();
    for file in files.iter().filter(|file| may_define(file, name)) {
        match Documents::read_all(file, environment) {
            Ok(mut documents) => {
                mistakes.append(&mut documents.mistakes);
                keep_workflows(&mut documents, |other| other.as_str() == Some(name))?;
                found.push(documents);
            }
            Err(failure) => mistakes.push(failure.to_string()),
        }
    }
    found.retain(|documents| !documents.all.is_empty());

    let all: Vec<&Document> = found.iter().flat_map(|documents| &documents.all).collect();
    if all.len() > 1 {
        all.iter().for_each(|document| tell!("{}", document.message("/workflow", name)));
        return Err(Failure::Usage(format!(
            "the workflow `{name}` is defined in several documents; remove all but one"
        )));
    }

    found.pop().ok_or_else(|| {
        mistakes.iter().for_each(|mistake| tell!("relais: {mistake}"));
        Failure::Usage(format!(
            "the trial calls the workflow `{name}`, but no readable file in this project or directory defines it. \
             Trials never call stored workflows. Add a file with the definition, which you can generate with \
             `relais export`"
        ))
    })
}

impl TrialFiles {
    /// Reads the only workflow of a file, and all workflows that it calls, directly or through others.
    ///
    /// # Errors
    /// If one of them is missing or can't be read.
    pub(crate) fn read(path: &Path, environment: Option<&str>) -> Result<Self, Failure> {
        let mut documents = Documents::read(path, environment)?;
        keep_workflows(&mut documents, |_| true)?;
        let [own] = &documents.all[..] else {
            let path = path.display();
            return Err(Failure::Usage(format!(
                "{path} must contain exactly one document that begins with `workflow: NAME`"
            )));
        };
        let definition = parsed(own)?;

        let mut open = calls_of(&definition)?;
        let files = if open.is_empty() { Vec::new() } else { documents::files_beside(path)? };
        let mut seen = BTreeSet::from_iter(definition["workflow"].as_str().map(str::to_owned));
        while let Some(name) = open.pop() {
            if !seen.insert(name.clone()) {
                continue;
            }

            let child = find_child(&files, &name, environment)?;
            child.warnings.iter().for_each(|warning| tell!("{warning}"));
            open.extend(calls_of(&parsed(&child.all[0])?)?);
            documents.all.extend(child.all);
        }
        Ok(Self { documents, definition })
    }

    /// Returns the document of a pointer into the request of the trial, and the pointer into that document.
    pub(crate) fn place(&self, pointer: &str) -> Option<(&Document, String)> {
        if let Some(rest) = pointer.strip_prefix("/definition") {
            return Some((self.documents.all.first()?, rest.to_owned()));
        }

        let rest = pointer.strip_prefix("/children/")?;
        let (number, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        Some((self.documents.all.get(number.parse::<usize>().ok()? + 1)?, rest.to_owned()))
    }
}
