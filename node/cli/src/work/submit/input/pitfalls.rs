//! Finds the places where YAML takes a part of a value for its own syntax: `!`, `&`, `#` and line breaks.

use saphyr_parser::{Event, Parser, ScalarStyle, Span};
use std::collections::BTreeMap;

/// Longer lines come from programs. A search in them for each of their values would be slow.
const LINE_BYTES_MAX: usize = 2_000;
/// So many lines of a script are checked.
const SCRIPT_LINES_MAX: usize = 100;

const TAG: &str = "YAML treats a leading `!` as a tag, not as part of the value; quote the whole value";
const ANCHOR: &str =
    "YAML treats a word that starts with `&` as an anchor and drops it from the value; quote the whole value";
const COMMENT: &str = "YAML treats everything after `#` as a comment; quote the whole value, or add a space after `#` if it is \
    a comment";
const JOINED: &str = "YAML joins the lines of this script into one command; use `run: |` to keep them separate";

/// What comes next in a list or a map.
enum Next {
    Item,
    Key,
    Value { is_script: bool },
}

/// Rejects a file in which YAML would change a value. `name` is the file's.
pub(crate) fn check(name: &str, text: &str) -> Result<(), String> {
    find(text).first().map_or(Ok(()), |(line, why)| Err(format!("{name}:{line}: {why}")))
}

/// Returns the mistakes with the numbers of their lines.
fn find(text: &str) -> Vec<(usize, &'static str)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut open = Vec::new();
    let mut unused_anchors = BTreeMap::new();
    let mut found = Vec::new();

    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let line = span.start.line();
        match event {
            Event::Scalar(value, style, anchor, tag) => {
                let is_script = matches!(open.last(), Some(Next::Value { is_script: true }));
                let is_plain = style == ScalarStyle::Plain;
                // The reader keeps the `!` of a script.
                if !is_script && tag.is_some_and(|tag| tag.handle.is_empty() && tag.suffix == "!") {
                    found.push((line, TAG));
                }
                if is_plain && anchor > 0 {
                    unused_anchors.insert(anchor, line);
                }
                if is_plain && is_cut_by_comment(&value, span, &lines) {
                    found.push((span.end.line(), COMMENT));
                }
                if is_script && style != ScalarStyle::Literal && joins_commands(&value, span, &lines) {
                    found.push((line, JOINED));
                }
                advance(&mut open, &value);
            }
            Event::Alias(anchor) => {
                unused_anchors.remove(&anchor);
                advance(&mut open, "");
            }
            Event::SequenceStart(..) => open.push(Next::Item),
            Event::MappingStart(..) => open.push(Next::Key),
            Event::SequenceEnd | Event::MappingEnd => {
                open.pop();
                advance(&mut open, "");
            }
            _ => {}
        }
    }

    found.extend(unused_anchors.into_values().map(|line| (line, ANCHOR)));
    found.sort_unstable();
    found.dedup();
    found
}

fn advance(open: &mut [Next], read: &str) {
    let Some(next) = open.last_mut() else { return };
    *next = match next {
        Next::Item => Next::Item,
        Next::Key => Next::Value { is_script: read == "run" },
        Next::Value { .. } => Next::Key,
    };
}

/// Finds `ticket #42`, `CHANNEL: #ops` and `echo "a #b c"`. A comment has a space after its `#`, or several words.
fn is_cut_by_comment(value: &str, span: Span, lines: &[&str]) -> bool {
    let line = lines.get(span.end.line().saturating_sub(1)).filter(|line| line.len() <= LINE_BYTES_MAX);
    let rest: String = line.unwrap_or(&"").chars().skip(span.end.col()).collect();
    let Some(comment) = rest.trim_start_matches(':').strip_prefix(" #") else { return false };
    if comment.is_empty() || comment.starts_with([' ', '#']) {
        return false;
    }

    let is_in_quotes = value.matches(['"', '\'']).count() % 2 == 1;
    is_in_quotes || comment.starts_with(|c: char| c.is_ascii_digit()) || !comment.trim_end().contains(' ')
}

/// Returns whether a line that could be a command has become the arguments of the line before it.
fn joins_commands(script: &str, span: Span, lines: &[&str]) -> bool {
    let own = lines.iter().take(span.end.line()).skip(span.start.line().saturating_sub(1));
    let own: Vec<&str> = own.take(SCRIPT_LINES_MAX).map(|line| line.trim()).collect();
    own.windows(2).any(|pair| {
        let Some(last_word) = pair[0].split_whitespace().next_back() else { return false };
        let next = pair[1].trim_end_matches(['"', '\'']);
        let goes_on = last_word.ends_with([';', '&', '|']) || ["do", "then", "else"].contains(&last_word);
        let may_be_command = next.starts_with(|c: char| c.is_alphabetic() || "./[".contains(c));
        !goes_on && may_be_command && script.contains(&format!("{last_word} {next}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_yaml_drops_is_found() {
        for (text, why) in [
            ("command: [sh, -c, ! test -e lock]", TAG),
            ("QUERY: &page=2", ANCHOR),
            ("name: ticket #42 of today", COMMENT),
            ("ROOM: #ops\nB: c", COMMENT),
            ("run:\n  echo testing\n  make test\n", JOINED),
            ("a: [b]\nrun: >\n  echo testing\n  ./check\nc: d", JOINED),
        ] {
            assert_eq!(find(text).iter().map(|found| found.1).collect::<Vec<_>>(), [why], "{text}");
        }
    }

    #[test]
    fn usual_yaml_passes() {
        for text in [
            "run: '! test -e lock' # why",
            "run: ! test -e lock",
            "a: &same 1 # one\nb: *same",
            "run: |\n  echo a #b\n  make\n",
            "run: >\n  make\n  --jobs 2 &&\n  make test\n",
            "description: two\n  lines",
        ] {
            assert!(find(text).is_empty(), "{text}");
        }
    }

    #[test]
    fn a_script_keeps_its_negation() {
        let step = crate::work::submit::input::yaml::read("run: ! test -e lock").unwrap();
        assert_eq!(step[0].get("run").unwrap().as_text(), "! test -e lock");
    }
}
