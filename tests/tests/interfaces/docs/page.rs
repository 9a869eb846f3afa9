//! Reads the parts of a page that a test can check.

use super::examples::{Block, Examples};
use pulldown_cmark::{CodeBlockKind, Event, Options as Extensions, Parser, Tag, TagEnd};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Default)]
pub(crate) struct Page {
    pub(crate) blocks: Vec<Block>,
    pub(super) links: Vec<String>,
    pub(super) anchors: BTreeSet<String>,
}

impl Page {
    pub(super) fn read(path: &str) -> Self {
        let text = fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        Self::parse(&text).unwrap_or_else(|problem| panic!("{path}: {problem}"))
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut page = Self::default();
        let mut examples = Examples::default();
        let (mut fence, mut heading) = (None, None);
        let mut html = String::new();

        for event in Parser::new_ext(text, Extensions::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) => fence = Some((info, String::new())),
                Event::End(TagEnd::CodeBlock) => {
                    if let Some((info, code)) = fence.take() {
                        examples.add_code(&info, code)?;
                    }
                }
                Event::Html(line) => html.push_str(&line),
                Event::End(TagEnd::HtmlBlock) => examples.add_html(&std::mem::take(&mut html))?,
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
        page.blocks = examples.finish()?;
        Ok(page)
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
