//! Every link to the manual and within it leads somewhere, and its contents list every page.

use super::PAGES;
use super::page::{Page, root};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

const CONTENTS: &str = "docs/SUMMARY.md";
const OUTSIDE_THE_MANUAL: [&str; 3] = ["CHANGELOG.md", "SECURITY.md", "clients/python/README.md"];

/// Why a link of the file `from` leads nowhere, if it does; both are paths below the root.
fn dead(from: &str, link: &str) -> Option<String> {
    if link.contains("://") {
        return None;
    }
    let (file, heading) = link.split_once('#').map_or((link, None), |(file, heading)| (file, Some(heading)));
    let target = if file.is_empty() { PathBuf::from(from) } else { below_root(from, file) };
    let target = target.to_string_lossy();
    if !root().join(&*target).exists() {
        return Some(format!("{from}: there is no {target}"));
    }
    let heading = heading?;
    let known = target.ends_with(".md") && Page::read(&target).anchors.contains(heading);
    (!known).then(|| format!("{from}: {target} has no heading #{heading}"))
}

/// `link`, relative to the file `from`, as a path below the root.
fn below_root(from: &str, link: &str) -> PathBuf {
    let mut path = Path::new(from).parent().map(Path::to_owned).unwrap_or_default();
    for part in Path::new(link).components() {
        match part {
            Component::ParentDir => {
                path.pop();
            }
            part => path.push(part),
        }
    }
    path
}

#[test]
fn every_link_leads_somewhere() {
    let dead: Vec<String> = PAGES
        .iter()
        .chain(&OUTSIDE_THE_MANUAL)
        .flat_map(|path| Page::read(path).links.into_iter().filter_map(move |link| dead(path, &link)))
        .collect();
    assert!(dead.is_empty(), "{}", dead.join("\n"));
}

/// Returns the pages in the folders of `docs/`.
fn pages_in_folders() -> BTreeSet<String> {
    let names_in = |folder: &str| {
        let entries = fs::read_dir(root().join(folder)).into_iter().flatten().flatten();
        entries.map(|entry| format!("{folder}/{}", entry.file_name().display())).collect::<Vec<_>>()
    };
    names_in("docs").iter().flat_map(|folder| names_in(folder)).filter(|path| path.ends_with(".md")).collect()
}

#[test]
fn each_page_is_in_the_contents_and_has_its_test() {
    let pages = pages_in_folders();
    let tested = PAGES.iter().filter(|path| !path.ends_with("README.md")).map(|path| (*path).to_owned());
    assert_eq!(pages, tested.collect(), "the pages in docs/, and those in `pages!`");

    let listed = Page::read(CONTENTS).links.into_iter().filter(|link| link != "README.md");
    assert_eq!(pages, listed.map(|link| format!("docs/{link}")).collect(), "the pages, and those in {CONTENTS}");
}

/// Comments in the sources cite pages by their path, like `docs/reference/api.md#errors`.
#[test]
fn pages_that_sources_cite_are_there() {
    let mut cited = 0;
    let mut dead_ones = Vec::new();
    let mut folders: Vec<PathBuf> =
        ["protocol", "dispatcher", "worker", "node", "tests", "benches"].map(|name| root().join(name)).into();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of sources").flatten() {
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            if path.is_dir() && !["target", "node_modules"].contains(&name.as_str()) {
                folders.push(path);
            } else if name.ends_with(".rs") {
                let text = fs::read_to_string(&path).expect("a source file");
                for citation in text.lines().filter(|line| line.trim_start().starts_with("//")).flat_map(citations) {
                    cited += 1;
                    dead_ones.extend(dead("", citation).map(|why| format!("{}{why}", path.display())));
                }
            }
        }
    }
    assert!(dead_ones.is_empty(), "{}", dead_ones.join("\n"));
    assert!(cited > 0, "no source cites a page: are they looked for in the right way?");
}

/// The pages that a line of a comment names.
fn citations(line: &str) -> impl Iterator<Item = &str> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || "-_./#".contains(c);
    line.split(move |c: char| !is_part(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && word.contains(".md"))
}
