//! Turns the code blocks of a page into shell scripts.
//!
//! Readers see only the commands that they would type. Whatever else a test needs goes in `<!-- test: … -->` comments, which
//! docs/internals/contributing.md#documentation describes.

/// A shell script, with the lines of its output that the page shows.
#[derive(Clone, Default)]
pub(crate) struct Block {
    pub(crate) code: String,
    pub(super) shown: String,
    /// The output depends on background work, so the script is repeated until it matches.
    pub(super) is_polled: bool,
}

impl Block {
    pub(super) fn of(code: String) -> Self {
        Self { code, ..Self::default() }
    }

    pub(super) fn replacing(&self, old: &str, new: &str) -> Self {
        Self { code: self.code.replace(old, new), ..self.clone() }
    }
}

/// A comment that changes how the next code block is tested.
enum Directive {
    Skip,
    Save(String),
    Append(String),
    Fails,
    Eventually,
    Replace { placeholder: String, value: String },
}

/// Collects a page's scripts from its comments and code blocks, in reading order.
#[derive(Default)]
pub(super) struct Examples {
    blocks: Vec<Block>,
    pending: Vec<Directive>,
    is_last_skipped: bool,
}

impl Examples {
    /// Reads a block of HTML, and ignores it unless it is a test comment.
    pub(super) fn add_html(&mut self, html: &str) -> Result<(), String> {
        let Some(text) = html.trim().strip_prefix("<!-- test: ") else { return Ok(()) };
        let text = text.strip_suffix("-->").ok_or("a test comment must be followed by a line break")?.trim();
        let (verb, argument) = text.split_once(char::is_whitespace).unwrap_or((text, ""));

        let directive = match (verb, argument) {
            ("skip,", reason) if !reason.is_empty() => Directive::Skip,
            ("save", path) if !path.is_empty() => Directive::Save(path.to_owned()),
            ("append", path) if !path.is_empty() => Directive::Append(path.to_owned()),
            ("fails", "") => Directive::Fails,
            ("eventually", "") => Directive::Eventually,
            ("replace", _) if let Some((placeholder, value)) = argument.split_once(" with ") => {
                Directive::Replace { placeholder: placeholder.to_owned(), value: value.to_owned() }
            }
            ("run", code) if !code.is_empty() => {
                self.blocks.push(Block::of(format!("{code}\n")));
                return Ok(());
            }
            _ => return Err(format!("unknown test comment: {text}")),
        };
        self.pending.push(directive);
        Ok(())
    }

    /// Reads a fenced code block, where `info` is the text after the opening fence.
    pub(super) fn add_code(&mut self, info: &str, code: String) -> Result<(), String> {
        if info == "text output" {
            let block = self.blocks.last_mut().filter(|_| !self.is_last_skipped);
            block.ok_or("`text output` must follow a block that is run; otherwise use `text`")?.shown = code;
            return Ok(());
        }
        if info.starts_with("sh ") {
            return Err(format!("write a test comment instead of the fence `{info}`"));
        }

        let mut block = Block::of(code);
        let mut is_run = info == "sh";
        for directive in self.pending.drain(..) {
            match directive {
                Directive::Skip => is_run = false,
                Directive::Save(path) => (block.code, is_run) = (write_file(">", &path, &block.code), true),
                Directive::Append(path) => (block.code, is_run) = (write_file(">>", &path, &block.code), true),
                // Only the last command may fail. Under `!` or `if`, bash would also ignore the failures before it.
                Directive::Fails => block.code = format!("{} && exit 1\ntrue\n", block.code.trim_end()),
                Directive::Eventually => block.is_polled = true,
                Directive::Replace { placeholder, value } if block.code.contains(&placeholder) => {
                    block = block.replacing(&placeholder, &value);
                }
                Directive::Replace { placeholder, .. } => return Err(format!("the block has no `{placeholder}`")),
            }
        }
        self.is_last_skipped = !is_run;
        self.blocks.extend(is_run.then_some(block));
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Vec<Block>, String> {
        if self.pending.is_empty() { Ok(self.blocks) } else { Err("a test comment has no code block".to_owned()) }
    }
}

fn write_file(redirection: &str, path: &str, content: &str) -> String {
    format!("mkdir -p \"$(dirname '{path}')\"\ncat {redirection} '{path}' <<'END_OF_FILE'\n{content}END_OF_FILE\n")
}

#[test]
fn a_block_that_must_fail_passes_only_if_its_last_command_fails() {
    for (code, passes) in [("true\nfalse\n", true), ("true\ntrue\n", false), ("false\nfalse\n", false)] {
        let mut examples = Examples::default();
        examples.add_html("<!-- test: fails -->").unwrap();
        examples.add_code("sh", code.to_owned()).unwrap();

        let script = examples.finish().unwrap().remove(0).code;
        let status = std::process::Command::new("bash").args(["-eu", "-c", &script]).status().unwrap();
        assert_eq!(status.success(), passes, "{code}");
    }
}

#[test]
fn mistakes_in_test_comments_are_errors() {
    for comment in ["<!-- test: skip -->", "<!-- test: sav a.yaml -->", "<!-- test: replace ID -->"] {
        assert!(Examples::default().add_html(comment).is_err(), "{comment}");
    }

    let mut examples = Examples::default();
    examples.add_html("<!-- test: fails -->").unwrap();
    assert!(examples.finish().is_err());
}
