//! Reads the parts of a page that a test can check.

use pulldown_cmark::{CodeBlockKind, Event, Options as Extensions, Parser, Tag, TagEnd};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A block of commands to run.
#[derive(Default)]
pub(super) struct Block {
    pub(super) code: String,
    /// The lines of its output that the page shows.
    pub(super) shown: String,
}

impl Block {
    pub(super) fn replacing(&self, old: &str, new: &str) -> Self {
        Self { code: self.code.replace(old, new), shown: self.shown.clone() }
    }
}

#[derive(Default)]
pub(super) struct Page {
    pub(super) blocks: Vec<Block>,
    /// The fences of shell blocks that are not run and do not say why.
    pub(super) unexplained: Vec<String>,
    pub(super) links: Vec<String>,
    pub(super) anchors: BTreeSet<String>,
}

impl Page {
    pub(super) fn read(path: &str) -> Self {
        let text = fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        let mut page = Self::default();
        let (mut fence, mut heading) = (None, None);
        for event in Parser::new_ext(&text, Extensions::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) => fence = Some((info, String::new())),
                Event::End(TagEnd::CodeBlock) => {
                    if let Some((info, code)) = fence.take() {
                        page.take_block(&info, code);
                    }
                }
                Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
                Event::End(TagEnd::Heading(_)) => page.anchors.extend(heading.take().map(|text| anchor(&text))),
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.to_string());
                }
                Event::Text(text) | Event::Code(text) => {
                    let code = fence.as_mut().map(|(_, code)| code);
                    if let Some(open) = code.or(heading.as_mut()) {
                        open.push_str(&text);
                    }
                }
                _ => {}
            }
        }
        page
    }

    fn take_block(&mut self, info: &str, code: String) {
        match info.split_once(' ').unwrap_or((info, "")) {
            ("sh", "") => self.blocks.push(Block { code, shown: String::new() }),
            ("text", "output") => self.blocks.last_mut().expect("commands before their output").shown = code,
            ("sh", mark) if mark.strip_prefix("no-run: ").is_none_or(|why| why.trim().is_empty()) => {
                self.unexplained.push(info.to_owned());
            }
            _ => {}
        }
    }
}

pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.to_lowercase().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect::<String>();
    kept.trim().replace(' ', "-")
}
