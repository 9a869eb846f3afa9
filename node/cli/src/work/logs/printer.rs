//! Prints the output of a job, and messages of Relais between it.
//!
//! The job's standard output goes to this process's standard output, its standard error and all messages to this
//! process's standard error. Programs get the job's bytes unchanged. On a terminal, each stream begins on a line of its
//! own, and a [`TerminalFilter`] keeps the job from controlling the terminal.

use super::labels::LabelledLines;
use super::last_lines::LastLines;
use super::terminal::TerminalFilter;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::Printer;

/// Prints the output of one job. When dropped, it ends the last line on a terminal.
pub(crate) struct OutputPrinter {
    pub(super) printer: Printer,
    stdout: Destination,
    stderr: Destination,
    /// Whether any output or message was printed.
    pub(super) has_printed: bool,
    /// Set while output is only kept, and not printed.
    kept: Option<LastLines>,
}

/// One of the two streams of this process.
struct Destination {
    is_stderr: bool,
    /// Only for terminals.
    filter: Option<TerminalFilter>,
    labelled: Option<LabelledLines>,
    /// Whether the last line has no end yet.
    is_in_line: bool,
}

impl Destination {
    fn new(is_stderr: bool, is_terminal: bool) -> Self {
        Self { is_stderr, filter: is_terminal.then(TerminalFilter::default), labelled: None, is_in_line: false }
    }

    fn write(&self, printer: Printer, bytes: &[u8]) -> Result<(), Failure> {
        match bytes {
            [] => Ok(()),
            _ if self.is_stderr => printer.error_bytes(bytes),
            _ => printer.bytes(bytes),
        }
    }

    fn print(&mut self, printer: Printer, bytes: &[u8]) -> Result<(), Failure> {
        let lines = self.labelled.as_mut().map(|labelled| labelled.add(bytes));
        self.print_now(printer, lines.as_deref().unwrap_or(bytes))
    }

    /// Prints a labelled line that still waits for its end.
    fn flush(&mut self, printer: Printer) -> Result<(), Failure> {
        let line = self.labelled.as_mut().map(LabelledLines::end_line);
        line.map_or(Ok(()), |line| self.print_now(printer, &line))
    }

    fn print_now(&mut self, printer: Printer, bytes: &[u8]) -> Result<(), Failure> {
        match &mut self.filter {
            Some(filter) => {
                let text = filter.filter(bytes);
                self.is_in_line = filter.is_in_line();
                self.write(printer, text.as_bytes())
            }
            None => {
                self.is_in_line = bytes.last().map_or(self.is_in_line, |last| *last != b'\n');
                self.write(printer, bytes)
            }
        }
    }

    fn end_line(&mut self, printer: Printer) -> Result<(), Failure> {
        let is_in_line = std::mem::take(&mut self.is_in_line);
        let end = match &mut self.filter {
            Some(filter) => filter.end_line(),
            None if is_in_line => "\n",
            None => "",
        };
        self.write(printer, end.as_bytes())
    }
}

impl OutputPrinter {
    pub(crate) fn new(printer: Printer) -> Self {
        let (stdout, stderr) =
            (Destination::new(false, printer.terminal), Destination::new(true, printer.error_terminal));
        Self { printer, stdout, stderr, has_printed: false, kept: None }
    }

    pub(super) fn labelled(mut self, label: Option<&str>) -> Self {
        self.stdout.labelled = label.map(LabelledLines::new);
        self.stderr.labelled = label.map(LabelledLines::new);
        self
    }

    /// From now on, output is not printed. Its last lines wait for [`Self::print_kept`].
    pub(super) fn keep_last(&mut self, lines: usize) {
        self.kept = Some(LastLines::new(lines));
    }

    /// Prints the kept lines, and all later output as it comes.
    pub(super) fn print_kept(&mut self) -> Result<(), Failure> {
        let mut lines = self.kept.take().into_iter().flat_map(LastLines::into_lines);
        lines.try_for_each(|(is_stderr, line)| self.output(if is_stderr { "stderr" } else { "stdout" }, &line))
    }

    /// Prints output of a stream, `stdout` or `stderr`.
    pub(crate) fn output(&mut self, stream: &str, bytes: &[u8]) -> Result<(), Failure> {
        let (printer, is_stderr) = (self.printer, stream == "stderr");
        self.has_printed |= !bytes.is_empty();
        if let Some(kept) = &mut self.kept {
            kept.add(is_stderr, bytes);
            return Ok(());
        }
        self.end_terminal_line(!is_stderr)?;
        let destination = if is_stderr { &mut self.stderr } else { &mut self.stdout };
        destination.print(printer, bytes)
    }

    /// Prints a message of Relais to standard error, on a line of its own.
    pub(super) fn message(&mut self, text: &str) -> Result<(), Failure> {
        self.has_printed = true;
        self.end_terminal_line(false)?;
        self.stderr.end_line(self.printer)?;
        self.printer.error_bytes(format!("relais: {}\n", one_line(text)).as_bytes())
    }

    /// Says that output is missing between two pieces of a stream. If the line before the gap has no end, it ends here:
    /// the next piece belongs to another line.
    pub(super) fn gap(&mut self, stream: &str, text: &str) -> Result<(), Failure> {
        if let Some(kept) = &mut self.kept {
            kept.add(true, format!("relais: {}\n", one_line(text)).as_bytes());
            return Ok(());
        }
        let destination = if stream == "stderr" { &mut self.stderr } else { &mut self.stdout };
        destination.flush(self.printer)?;
        destination.end_line(self.printer)?;
        self.message(text)
    }

    /// Ends the line of a stream if both streams are on the terminal.
    fn end_terminal_line(&mut self, is_stderr: bool) -> Result<(), Failure> {
        let destination = if is_stderr { &mut self.stderr } else { &mut self.stdout };
        let is_shared = self.printer.terminal && self.printer.error_terminal;
        if is_shared { destination.end_line(self.printer) } else { Ok(()) }
    }
}

impl Drop for OutputPrinter {
    fn drop(&mut self) {
        for destination in [&mut self.stdout, &mut self.stderr] {
            // If the terminal is gone, there is nobody to tell.
            let _ = destination.flush(self.printer);
            if destination.filter.is_some() {
                let _ = destination.end_line(self.printer);
            }
        }
    }
}
