//! The lists `files` in a document: replaces their paths by the hashes of the files, or of their sets.

use super::mistake::Mistake;
use super::sent::Sent;
use crate::shared::job_files::bundle::{Bundle, LocalFile};
use crate::shared::job_files::finder::Finder;
use crate::work::submit::input::tree::Node;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

/// The key of an entry that puts the files of a folder at the top of the job's folder.
pub(super) const CONTENTS_OF: &str = "contents_of";

/// Returns whether a document has a list of files at this path.
pub(super) fn is_file_list(path: &[String]) -> bool {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    matches!(
        path[..],
        ["files"] | ["defaults" | "job", "files"] | ["steps", _, "files"] | ["job", "on_complete", "files"]
    )
}

/// The files of one document, each bundle with the pointer of its list.
#[derive(Clone, Default)]
pub(super) struct FileLists(Vec<(String, Rc<Bundle>)>);

impl FileLists {
    /// Reads the files that a document in the file `sender` names. Also returns the document with their hashes.
    pub(super) fn read(
        document: &Rc<Node>,
        sender: &Path,
        sent: &mut Sent,
        finder: &mut Finder,
    ) -> Result<(Self, Rc<Node>), Mistake> {
        let mut reader = Reader { sender, sent, finder, lists: Self::default() };
        let document = reader.visit(document, &mut Vec::new())?;
        Ok((reader.lists, document))
    }

    pub(super) fn bundles(&self) -> impl Iterator<Item = &Bundle> {
        self.0.iter().map(|(_, bundle)| &**bundle)
    }

    /// Returns the bundles of one list.
    pub(super) fn at<'a>(&'a self, pointer: &'a str) -> impl Iterator<Item = &'a Bundle> {
        self.0.iter().filter(move |(own, _)| own == pointer).map(|(_, bundle)| &**bundle)
    }
}

struct Reader<'a> {
    sender: &'a Path,
    sent: &'a mut Sent,
    finder: &'a mut Finder,
    lists: FileLists,
}

impl Reader<'_> {
    fn visit(&mut self, node: &Rc<Node>, path: &mut Vec<String>) -> Result<Rc<Node>, Mistake> {
        match &**node {
            Node::List(items) if is_file_list(path) => self.list(items, &format!("/{}", path.join("/"))),
            Node::Map(entries) if path.len() < 3 => {
                let mut visited = Vec::new();
                for (key, value) in entries {
                    path.push(key.clone());
                    visited.push((key.clone(), self.visit(value, path)?));
                    path.pop();
                }
                Ok(Rc::new(Node::Map(visited)))
            }
            _ => Ok(node.clone()),
        }
    }

    fn list(&mut self, items: &[Rc<Node>], pointer: &str) -> Result<Rc<Node>, Mistake> {
        let excluded: Vec<String> =
            items.iter().filter_map(|item| item.as_text().strip_prefix('!')).map(pattern_of).collect();
        let mut entries = Vec::new();
        let mut has_folder = false;
        for (at, item) in items.iter().enumerate() {
            let wrong = |why: String| (format!("{pointer}/{at}"), why);
            let (written, remote) = match (&**item, item.get(CONTENTS_OF)) {
                (Node::Map(fields), Some(folder)) if fields.len() == 1 => (folder.as_text(), String::new()),
                (Node::Map(_), _) => {
                    entries.push(item.clone());
                    continue;
                }
                _ if item.as_text().starts_with('!') => continue,
                _ => (item.as_text(), remote_path(item.as_text())),
            };
            // An empty path would name the whole folder.
            if written.is_empty() {
                return Err(wrong("must be a path, or an exclusion like \"!target/\"".to_owned()));
            }

            let local = self.sent.add(self.sender, written);
            has_folder |= local.is_dir();
            let bundle = self.finder.find(&local, &remote, &excluded).map_err(wrong)?;
            if let Some(path) = self.lists.at(pointer).find_map(|earlier| clash(earlier, &bundle)) {
                return Err(wrong(format!(
                    "the job would receive two files named `{path}`; exclude or rename one of them"
                )));
            }
            let entry = |named: &LocalFile| Node::Plain { written: String::new(), json: named.by_hash().to_string() };
            entries.extend(bundle.named().iter().map(entry).map(Rc::new));
            self.lists.0.push((pointer.to_owned(), bundle));
        }

        if !excluded.is_empty() && !has_folder {
            let why = "this list has an exclusion but no directory to apply it to; put the exclusion in the same list \
                as the directory";
            return Err((pointer.to_owned(), why.to_owned()));
        }
        Ok(Rc::new(Node::List(entries)))
    }
}

/// Returns the path in the job's folder, where `../lib` is `lib`.
fn remote_path(written: &str) -> String {
    let parts = Path::new(written).components().skip_while(|part| !matches!(part, Component::Normal(_)));
    parts.collect::<PathBuf>().to_string_lossy().into_owned()
}

/// An exclusion may begin like the path of its folder, with `./` or `../`.
fn pattern_of(written: &str) -> String {
    let rest = written.trim_start_matches("./").trim_start_matches("../");
    if rest == written { rest.to_owned() } else { format!("/{rest}") }
}

/// Returns a path at which two bundles have different files.
fn clash(one: &Bundle, other: &Bundle) -> Option<String> {
    let (small, large) = if one.files.len() < other.files.len() { (one, other) } else { (other, one) };
    let differs = |own: &&LocalFile| large.find(&own.file.path).is_some_and(|found| found.file != own.file);
    small.files.iter().find(differs).map(|local| local.file.path.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::submit::input::yaml;
    use serde_json::{Value, json};

    #[test]
    fn a_large_folder_is_one_entry() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("src")).unwrap();
        for name in (0..10).map(|number| format!("src/{number}")).chain(["main".to_owned()]) {
            std::fs::write(folder.path().join(&name), &name).unwrap();
        }
        let read = |text: &str| {
            let document = yaml::read(text).unwrap().remove(0);
            FileLists::read(&document, &folder.path().join("w.yaml"), &mut Sent::default(), &mut Finder::default())
        };

        let (lists, document) = read("files: [src, main, '!./src/0']").unwrap();
        let text = document.to_json(None).unwrap();
        let new: Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&new["files"][0]["path"], &new["files"][1]["path"]), (&json!("."), &json!("main")));
        assert_eq!(lists.bundles().next().unwrap().files.len(), 9, "one file is excluded");
        assert!(read("files: [main, '!.env']").is_err());
    }
}
