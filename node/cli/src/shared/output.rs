//! Output to the terminal or to other programs: formats, colours, messages and questions.

pub(crate) mod csv;
pub(crate) mod humanize;
pub(crate) mod progress;
pub(crate) mod table;

use crate::shared::failure::{Failure, one_line};
use crate::shared::terminal::{escaped, write_error};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use relais_client::Response;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::io::{self, IsTerminal, Write};

/// The format of a command's output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Human-readable tables and text
    #[default]
    Table,
    /// The API's response, unchanged
    Json,
    /// One JSON object per line
    Jsonl,
    /// Only ids or names
    Quiet,
}

/// Writes to standard output and standard error in the chosen format.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Printer {
    pub(crate) format: Format,
    /// Standard output is a terminal.
    pub(crate) terminal: bool,
    /// Standard error is a terminal.
    pub(crate) error_terminal: bool,
    /// Standard output may be coloured.
    pub(crate) colour: bool,
}

impl Printer {
    /// Creates a printer for this process. Colours depend on the terminal and on `NO_COLOR`.
    pub(crate) fn new(format: Format) -> Self {
        let terminal = io::stdout().is_terminal();
        let colour_allowed = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            format,
            terminal,
            error_terminal: io::stderr().is_terminal(),
            colour: terminal && colour_allowed && !dumb,
        }
    }

    /// Writes a line to standard output. Its control characters are escaped, unless it is JSON for a program.
    pub(crate) fn line(&self, text: &str) -> Result<(), Failure> {
        let is_for_program = !self.terminal && matches!(self.format, Format::Json | Format::Jsonl);
        if is_for_program { self.styled_line(text) } else { self.styled_line(&escaped(text)) }
    }

    /// Writes a line with colours of this program. It must have no unchecked text of users.
    pub(crate) fn styled_line(&self, text: &str) -> Result<(), Failure> {
        self.bytes(format!("{text}\n").as_bytes())
    }

    /// Writes bytes to standard output and flushes it.
    pub(crate) fn bytes(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        out.write_all(bytes)?;
        Ok(out.flush()?)
    }

    /// Writes bytes to standard error.
    pub(crate) fn error_bytes(&self, bytes: &[u8]) -> Result<(), Failure> {
        Ok(io::stderr().lock().write_all(bytes)?)
    }

    /// Returns an id for a table: the short form for people, the whole id for programs.
    pub(crate) fn id(&self, id: &str) -> String {
        if self.terminal { relais_protocol::jobs::short_id::shorten(id) } else { id.to_owned() }
    }

    /// Prints a hint to standard error, but only if that is a terminal.
    pub(crate) fn note(&self, text: &str) {
        if self.error_terminal {
            tell!("{}", one_line(text));
        }
    }

    /// Returns true if there is a person at a terminal who can answer a question.
    pub(crate) fn can_ask(&self) -> bool {
        self.error_terminal && io::stdin().is_terminal()
    }

    /// Asks a yes-or-no question. Without a terminal the answer is no.
    ///
    /// # Errors
    /// If the terminal can't be read.
    pub(crate) fn confirm(&self, question: &str) -> Result<bool, Failure> {
        if !self.can_ask() {
            return Ok(false);
        }
        write_error(&format!("{} [y/N] ", one_line(question)));
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
    }

    /// Asks for a secret, which the terminal does not show. Without a terminal, reads a line of standard input.
    ///
    /// # Errors
    /// If it can't be read.
    pub(crate) fn ask_secret(&self, question: &str) -> Result<String, Failure> {
        let (stdin, mut answer) = (io::stdin(), String::new());
        if !self.can_ask() {
            stdin.read_line(&mut answer)?;
            return Ok(answer);
        }
        write_error(&format!("{} ", one_line(question)));
        let shown = tcgetattr(&stdin).map_err(io::Error::from)?;
        let mut hidden = shown.clone();
        hidden.local_flags.remove(LocalFlags::ECHO);
        tcsetattr(&stdin, SetArg::TCSANOW, &hidden).map_err(io::Error::from)?;
        let read = stdin.read_line(&mut answer);
        tcsetattr(&stdin, SetArg::TCSANOW, &shown).map_err(io::Error::from)?;
        write_error("\n");
        read?;
        Ok(answer)
    }

    /// Prints the array under `key` in the chosen format. `-o quiet` prints the `name` of each row.
    pub(crate) fn list<T: DeserializeOwned>(
        &self,
        response: &Response,
        key: &str,
        name: impl Fn(&T) -> String,
        print_table: impl FnOnce(&[T]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Json => self.json(response),
            Format::Jsonl => self.json_rows(response, key),
            Format::Quiet => response.rows::<T>(key)?.iter().try_for_each(|row| self.line(&name(row))),
            Format::Table => print_table(&response.rows::<T>(key)?),
        }
    }

    /// Prints the result of a change: the response as JSON, the `name` of what has changed, or a `sentence` for people.
    pub(crate) fn changed(&self, response: &Response, name: &str, sentence: &str) -> Result<(), Failure> {
        match self.format {
            Format::Json | Format::Jsonl => self.json(response),
            Format::Quiet => self.line(name),
            Format::Table => self.line(sentence),
        }
    }

    /// Prints the body of a response for `-o json` or `-o jsonl`.
    pub(crate) fn json(&self, response: &Response) -> Result<(), Failure> {
        self.json_text(&String::from_utf8_lossy(&response.body))
    }

    /// Prints JSON text: unchanged for `-o json`, on one line for `-o jsonl`.
    pub(crate) fn json_text(&self, json: &str) -> Result<(), Failure> {
        let json = json.trim_end_matches('\n');
        if json.is_empty() {
            return Ok(());
        }
        if self.format == Format::Jsonl && json.contains('\n') {
            // In valid JSON, a line break is only whitespace. A parsed number could lose digits.
            return self.line(&json.replace(['\n', '\r'], " "));
        }
        self.line(json)
    }

    /// Prints the array under `key`, or a body that is an array itself, for `-o jsonl`: one line per element.
    pub(crate) fn json_rows(&self, response: &Response, key: &str) -> Result<(), Failure> {
        for row in raw_rows(response, key)? {
            self.json_text(row.get())?;
        }
        Ok(())
    }
}

fn raw_rows(response: &Response, key: &str) -> Result<Vec<Box<RawValue>>, Failure> {
    if response.body.trim_ascii_start().starts_with(b"[") {
        return Ok(response.json()?);
    }
    let mut object: std::collections::BTreeMap<String, Box<RawValue>> = response.json()?;
    let rows = object.remove(key).unwrap_or_default();
    Ok(serde_json::from_str(rows.get()).map_err(relais_client::Error::from)?)
}
