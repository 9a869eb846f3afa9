//! Warns of a command that starts a script which the job does not get.

use super::file_lists::FileLists;
use super::mistake::Mistake;
use crate::work::submit::input::tree::Node;
use std::path::Path;

const INTERPRETERS: [&str; 10] = ["sh", "bash", "zsh", "python", "python3", "node", "ruby", "perl", "php", "Rscript"];

/// A part of a document that can run a command.
struct Place<'a> {
    pointer: String,
    /// The fields with its command.
    own: &'a Node,
    /// The fields that add to those, such as the defaults, with their pointer.
    around: Option<(&'static str, &'a Node)>,
}

/// Returns the warnings about a document in `folder`.
pub(super) fn warnings(document: &Node, lists: &FileLists, folder: &Path) -> Vec<Mistake> {
    let mut places = vec![Place { pointer: String::new(), own: document, around: None }];
    if let Some(job) = document.get("job")
        && let Some(payload) = job.get("payload")
    {
        places.push(Place { pointer: "/job/payload".to_owned(), own: payload, around: Some(("/job", &**job)) });
    }
    if let Some(Node::Map(steps)) = document.get("steps").map(|steps| &**steps) {
        let around = document.get("defaults").map(|defaults| ("/defaults", &**defaults));
        places.extend(steps.iter().map(|(name, step)| Place { pointer: format!("/steps/{name}"), own: step, around }));
    }

    let keeps_files = places.iter().any(|place| place.has("keep") || place.has("copy"));
    places.iter().filter_map(|place| place.warning(lists, folder, keeps_files)).collect()
}

impl Place<'_> {
    fn has(&self, field: &str) -> bool {
        self.own.get(field).is_some() || self.around.is_some_and(|(_, around)| around.get(field).is_some())
    }

    fn sends(&self, script: &str, lists: &FileLists) -> bool {
        let is_in = |pointer: &str, fields: &Node| {
            let Some(Node::List(entries)) = fields.get("files").map(|files| &**files) else { return false };
            // Only the cluster knows the files of a set that the document names by its hash.
            let is_written = entries
                .iter()
                .filter_map(|entry| entry.get("path"))
                .any(|path| [script, "."].contains(&path.as_text()));
            let pointer = format!("{pointer}/files");
            is_written || lists.at(&pointer).any(|bundle| bundle.find(script).is_some())
        };
        is_in(&self.pointer, self.own) || self.around.is_some_and(|(pointer, around)| is_in(pointer, around))
    }

    /// Returns the field with its commands, and the words of each command.
    fn commands(&self) -> Option<(&'static str, Vec<Vec<&str>>)> {
        if let Some(Node::List(words)) = self.own.get("command").map(|command| &**command) {
            return Some(("command", vec![words.iter().map(|word| word.as_text()).collect()]));
        }
        let lines = self.own.get("run")?.as_text().lines().filter(|line| !line.trim_start().starts_with('#'));
        let commands =
            lines.flat_map(|line| line.split([';', '&', '|'])).map(|text| Vec::from_iter(text.split_whitespace()));
        Some(("run", commands.filter(|words| words.first().is_some_and(|first| *first != "set")).collect()))
    }

    fn warning(&self, lists: &FileLists, folder: &Path, keeps_files: bool) -> Option<Mistake> {
        if self.has("cwd") {
            return None;
        }
        let (field, commands) = self.commands()?;
        let has_other_files = self.has("image") || keeps_files && self.has("needs");

        for (at, words) in commands.iter().enumerate() {
            if words.iter().any(|word| matches!(word.trim_start_matches('('), "cd" | "pushd")) {
                return None;
            }
            let Some(script) = script_of(words) else { continue };
            let may_be_written = commands[..at].iter().flatten().any(|word| word.contains(script));
            // An image, an earlier step or an earlier command can bring a script. If it lies here, it was probably forgotten.
            let is_expected = at == 0 && !has_other_files || folder.join(script).is_file() && !self.has("image");
            if is_expected && !may_be_written && !self.sends(script, lists) {
                let why = format!(
                    "`{script}` is not in `files`, so the job won't find it; add it to `files`, or use its full path on the node"
                );
                return Some((format!("{}/{field}", self.pointer), why));
            }
        }
        None
    }
}

/// Returns the script that a command starts, if that is a plain path in the job's folder.
fn script_of<'a>(words: &[&'a str]) -> Option<&'a str> {
    let path = match words {
        ["uv", "run", script, ..] if script.ends_with(".py") => *script,
        ["uv", "run", rest @ ..] | ["exec", rest @ ..] => return script_of(rest),
        [program, "-u", script, ..] | [program, script, ..]
            if INTERPRETERS.contains(program) && script.contains('.') =>
        {
            *script
        }
        [program, ..] if program.starts_with("./") => *program,
        _ => return None,
    };
    let path = path.trim_start_matches("./");
    let is_plain = path.chars().all(|c| c.is_alphanumeric() || "._-/".contains(c));
    (is_plain && !path.starts_with(['/', '-', '.'])).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::automation::project::sent::Sent;
    use crate::shared::job_files::finder::Finder;
    use crate::work::submit::input::yaml;

    #[test]
    fn a_script_that_the_job_does_not_get_is_named() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("load.py"), "").unwrap();
        for (text, count) in [
            ("steps: {a: {command: [python3, load.py]}}", 1),
            ("steps: {a: {run: 'date; uv run load.py'}}", 1),
            ("steps: {a: {files: [load.py], run: ./laod.py}}", 1),
            ("job: {payload: {command: [python3, -u, load.py]}}", 1),
            ("defaults: {files: [.]}\nsteps: {a: {run: ./load.py}}", 0),
            ("steps: {a: {cwd: /srv, run: ./load.py}}", 0),
            ("steps: {a: {run: 'cd /srv && python3 load.py'}}", 0),
            ("steps: {a: {run: 'make; ./built'}}", 0),
            ("steps: {a: {run: make, keep: [built]}, b: {needs: [a], run: ./built}}", 0),
            ("command: [python3, -m, http.server]", 0),
        ] {
            let document = yaml::read(text).unwrap().remove(0);
            let sender = folder.path().join("w.yaml");
            let (lists, _) = FileLists::read(&document, &sender, &mut Sent::default(), &mut Finder::default()).unwrap();
            assert_eq!(warnings(&document, &lists, folder.path()).len(), count, "{text}");
        }
    }
}
