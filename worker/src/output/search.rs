//! Searches the output that is stored on this node, line by line: first stdout, then stderr.
//!
//! Secrets were masked before the output was stored, so no pattern can find out anything about them.

use super::segments::Segments;
use super::{InlineOutput, Output, OutputLengths, Piece, Position, Start, Stream, TAIL_BYTES, View, blocking, read};
use regex::bytes::{Regex, RegexBuilder};
use relais_protocol::ids::JobId;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::io;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Longer lines are searched only for plain text. A regular expression can't be interrupted within a line, where its cost is at
/// worst its size times the length.
pub const LINE_BYTES_MAX: usize = 64 << 10;
const PATTERN_BYTES_MAX: usize = 1_000;
const COMPILED_BYTES_MAX: usize = 2 << 20;

/// How much of a line is returned, and how much of a longer line comes before the match.
const SHOWN_BYTES: usize = 1_000;
const CONTEXT_BYTES: usize = 200;

/// The end of the line on stderr that stands for output which an external worker has not delivered to this node.
pub const MISSING_NOTE: &str = " bytes of output are missing here\n";
/// How much of the end of the output is returned.
const END_BYTES: u64 = 64;

/// One call ends at the first of these limits. So many lines still fit into a message.
const FOUND_MAX: usize = 500;
const SEARCHED_BYTES_MAX: usize = 256 << 20;
const TIME_MAX: Duration = Duration::from_secs(1);
/// How long a call waits for other searches.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// What a line must contain.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Pattern {
    /// A regular expression, or plain text.
    pub text: String,
    /// Whether it is plain text.
    pub is_fixed: bool,
    /// Whether upper and lower case are the same.
    pub ignores_case: bool,
}

/// A checked [`Pattern`].
#[derive(Debug, Clone)]
pub struct Matcher {
    regex: Regex,
    is_plain: bool,
}

/// Which output of a node is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// That of the attempts which ran there.
    Original,
    /// The copies that it keeps for other nodes.
    Copy,
}

/// An attempt whose output is searched.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct SearchTarget {
    /// The job.
    pub job: JobId,
    /// The number of the attempt.
    pub attempt: u16,
    /// Lines that end before this position were searched already.
    pub after: Position,
}

/// A search in several attempts. Nodes send it to each other.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Search {
    /// What to look for.
    pub pattern: Pattern,
    /// Where, in this order.
    pub targets: Vec<SearchTarget>,
    /// The most lines to find.
    pub limit: usize,
}

/// A line that matches.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FoundLine {
    /// Its stream.
    pub stream: Stream,
    /// Its number among the stored lines of that stream, from 1.
    pub number: u64,
    /// The line without its end; of a long line, the part around the match.
    pub text: Vec<u8>,
    /// Where a search goes on after it.
    pub next: Position,
}

/// The result for one attempt.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Searched {
    /// The lines that match.
    pub lines: Vec<FoundLine>,
    /// Where to go on, if a limit has ended the search. The counts below are complete only without it.
    pub rest: Option<Position>,
    /// The bytes that the attempt has written; 0 if nothing of it is here.
    pub written_bytes: u64,
    /// Those of them that are no longer stored.
    pub missing_bytes: u64,
    /// Whether it has a [`MISSING_NOTE`].
    pub has_missing_note: bool,
    /// The last stored bytes of a long output. They differ from those in the job's row if the disk has lost the rest.
    pub end: Vec<u8>,
    /// The lines that were left out because of [`LINE_BYTES_MAX`].
    pub long_lines: u64,
    /// Whether this is a copy that was made while the attempt ran.
    pub is_early_copy: bool,
}

/// What is left of the limits of one call.
struct Budget {
    lines: usize,
    bytes: usize,
    until: Instant,
}

impl Budget {
    fn new(lines: usize) -> Self {
        Self { lines: lines.min(FOUND_MAX), bytes: SEARCHED_BYTES_MAX, until: Instant::now() + TIME_MAX }
    }

    fn is_spent(&self) -> bool {
        self.lines == 0 || self.bytes == 0 || Instant::now() >= self.until
    }
}

impl Pattern {
    /// Checks the pattern. That can take some milliseconds.
    ///
    /// # Errors
    /// Says what is wrong with it.
    pub fn compile(&self) -> Result<Matcher, String> {
        if self.text.len() > PATTERN_BYTES_MAX {
            return Err(format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes; search for part of it"));
        }
        if self.text.contains('\n') {
            return Err("the pattern contains a line break, but lines are searched one at a time; use `a|b` to \
                match either line"
                .to_owned());
        }

        let expression = if self.is_fixed { regex::escape(&self.text) } else { self.text.clone() };
        let is_plain = self.is_fixed || !self.text.contains(|c| r"\.+*?()|[]{}^$".contains(c));
        match RegexBuilder::new(&expression).case_insensitive(self.ignores_case).size_limit(COMPILED_BYTES_MAX).build()
        {
            Ok(regex) => Ok(Matcher { regex, is_plain }),
            Err(regex::Error::CompiledTooBig(_)) => {
                Err("the pattern is too complex; use `+` instead of large repetition counts".to_owned())
            }
            Err(error) => {
                // The lines before the last one draw the pattern.
                let text = error.to_string();
                let cause = text.lines().next_back().unwrap_or_default().trim_start_matches("error: ");
                Err(format!(
                    "the pattern is not a valid regular expression: {cause}; correct it, or search for it as a fixed string"
                ))
            }
        }
    }
}

impl Matcher {
    /// Searches a text from the offset `after`, as if it were all of stdout.
    #[must_use]
    pub fn search_text(&self, text: Vec<u8>, after: u64) -> Searched {
        let piece = Piece { stream: Stream::Stdout, dropped: 0, offset: 0, data: text, times: Vec::new() };
        let mut next = Position { stdout: after, stderr: 0 };

        let mut searched = Searched::default();
        self.search_stream(&[piece], &mut next, &mut Budget::new(FOUND_MAX), &mut searched);
        searched
    }

    /// Searches the output in a job's row, from the position `after`.
    ///
    /// # Errors
    /// See [`InlineOutput::read`].
    pub fn search_inline(&self, output: &InlineOutput, after: Position) -> io::Result<Searched> {
        self.search_attempt(output, output.lengths, after, &mut Budget::new(FOUND_MAX))
    }

    fn search_attempt(
        &self,
        segments: &dyn Segments,
        lengths: OutputLengths,
        mut next: Position,
        budget: &mut Budget,
    ) -> io::Result<Searched> {
        let mut searched = Searched { written_bytes: lengths.of(View::Merged), ..Searched::default() };
        for view in [Stream::Stdout, Stream::Stderr].map(View::Only) {
            if lengths.of(view) == 0 || searched.rest.is_some() {
                continue;
            }

            let chunk = read::read(segments, view, Start::After(Position::default()), usize::MAX, Some(lengths))?;
            let stored: usize = chunk.pieces.iter().map(|piece| piece.data.len()).sum();
            searched.missing_bytes += lengths.of(view).saturating_sub(stored as u64);
            self.search_stream(&chunk.pieces, &mut next, budget, &mut searched);
        }

        // Of shorter output, the length of the end in the job's row shows whether all is here.
        if !lengths.running && searched.rest.is_none() && searched.written_bytes >= TAIL_BYTES as u64 {
            // The last frame also counts the bytes of a stream for which there was no room at all.
            let counted = read::merged_position(segments, u64::MAX)?.of(View::Merged);
            searched.missing_bytes += counted.saturating_sub(searched.written_bytes);
            searched.end =
                read::read(segments, View::Merged, Start::End(END_BYTES), usize::MAX, Some(lengths))?.bytes();
        }
        Ok(searched)
    }

    /// Searches at least one line after `next`, so that each call gets further.
    fn search_stream(&self, pieces: &[Piece], next: &mut Position, budget: &mut Budget, searched: &mut Searched) {
        let mut number = 0;
        for piece in pieces {
            let mut end = piece.offset;
            for line in piece.data.split_inclusive(|byte| *byte == b'\n') {
                number += 1;
                end += line.len() as u64;
                searched.has_missing_note |= piece.stream == Stream::Stderr && line.ends_with(MISSING_NOTE.as_bytes());
                if line.len() > LINE_BYTES_MAX && !self.is_plain {
                    searched.long_lines += 1;
                    continue;
                }
                if end <= *next.of_stream(piece.stream) {
                    continue;
                }

                *next.of_stream(piece.stream) = end;
                if let Some(text) = self.find(line) {
                    searched.lines.push(FoundLine { stream: piece.stream, number, text, next: *next });
                    budget.lines = budget.lines.saturating_sub(1);
                }

                budget.bytes = budget.bytes.saturating_sub(line.len());
                if budget.is_spent() {
                    searched.rest = Some(*next);
                    return;
                }
            }
        }
    }

    /// Returns what is shown of a line, if it matches.
    fn find(&self, line: &[u8]) -> Option<Vec<u8>> {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let visible = without_escapes(line);
        let line = &*visible;
        let found = self.regex.find(line)?;
        if line.len() <= SHOWN_BYTES {
            return Some(line.to_vec());
        }

        let start = character_start(line, found.start().saturating_sub(CONTEXT_BYTES));
        let end = character_start(line, line.len().min(start + SHOWN_BYTES));
        let before = if start > 0 { "…" } else { "" };
        let after = if end < line.len() { "…" } else { "" };
        Some([before.as_bytes(), &line[start..end], after.as_bytes()].concat())
    }
}

/// Removes terminal escape sequences, so that a search finds text across a colour change, and never matches the codes.
fn without_escapes(line: &[u8]) -> Cow<'_, [u8]> {
    static ESCAPES: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?-u)\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[@-Z\\-_])")
            .expect("a valid pattern")
    });
    if line.contains(&0x1b) { ESCAPES.replace_all(line, &b""[..]) } else { Cow::Borrowed(line) }
}

/// Returns where the character of UTF-8 at `place` begins.
fn character_start(text: &[u8], place: usize) -> usize {
    let is_start = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    (place.saturating_sub(3)..=place).rfind(is_start).unwrap_or(place)
}

impl Output {
    /// Searches the first targets, as many as the limits of one call allow. The result of a target says why it can't be read.
    ///
    /// # Errors
    /// If the pattern is invalid, or other searches take too long.
    pub async fn search(&self, source: Source, search: Search) -> io::Result<Vec<Result<Searched, String>>> {
        let turn = timeout(WAIT_MAX, self.search_turn.clone().lock_owned()).await;
        let turn = turn.map_err(|_| io::Error::other("it is busy with other searches; try again later"))?;

        let output = self.clone();
        blocking(move || {
            let _turn = turn;
            let matcher = search.pattern.compile().map_err(io::Error::other)?;
            let mut budget = Budget::new(search.limit);

            let mut results = Vec::new();
            for target in search.targets {
                let result = output.search_target(source, target, &matcher, &mut budget);
                results.push(result.map_err(|error| format!("its output can't be read: {error}")));
                if budget.is_spent() {
                    break;
                }
            }
            Ok(results)
        })
        .await
    }

    fn search_target(
        &self,
        source: Source,
        target: SearchTarget,
        matcher: &Matcher,
        budget: &mut Budget,
    ) -> io::Result<Searched> {
        let SearchTarget { job, attempt, after } = target;
        if source == Source::Copy {
            let Some((packed, made_at)) = self.store.copies.open((job, attempt))? else {
                return Ok(Searched::default());
            };
            let searched = matcher.search_attempt(&packed, packed.lengths(), after, budget)?;
            return Ok(Searched { is_early_copy: made_at.is_some(), ..searched });
        }

        let running = self.running_lengths(job, attempt);
        self.with_files(job, attempt, |files| {
            let lengths = running.map_or_else(|| read::stored_lengths(files), Ok)?;
            matcher.search_attempt(files, lengths, after, budget)
        })
    }
}
