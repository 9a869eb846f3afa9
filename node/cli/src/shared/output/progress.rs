//! A progress bar or spinner on standard error, shown only if that is a terminal.

use crate::shared::failure::one_line;
use crate::shared::output::Printer;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::time::Duration;

const TICK: Duration = Duration::from_millis(120);
const BAR: &str = "[{bar:30}] {pos} of {len} {msg} {elapsed}";
const SPINNER: &str = "{spinner} {msg} {elapsed}";

/// A progress bar or spinner. It disappears when this is dropped.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Creates a progress bar that ends at `total`.
    pub(crate) fn bar(printer: Printer, total: u64) -> Self {
        Self::new(printer, Some(total), BAR)
    }

    /// Creates a spinner, for work of unknown length.
    pub(crate) fn spinner(printer: Printer) -> Self {
        Self::new(printer, None, SPINNER)
    }

    fn new(printer: Printer, total: Option<u64>, template: &str) -> Self {
        let target = if printer.error_terminal { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(total, target);
        // A test checks that both templates are valid.
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("##."));
        }
        if printer.error_terminal {
            bar.enable_steady_tick(TICK);
        }
        Self(bar)
    }

    /// Sets position and message.
    pub(crate) fn update(&self, position: u64, text: &str) {
        self.0.set_position(position);
        self.message(text);
    }

    /// Sets the message.
    pub(crate) fn message(&self, text: &str) {
        self.0.set_message(one_line(text));
    }

    /// Hides the bar while `work` prints lines.
    pub(crate) fn suspend(&self, work: impl FnOnce()) {
        self.0.suspend(work);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_are_valid() {
        for template in [BAR, SPINNER] {
            assert!(ProgressStyle::with_template(template).is_ok(), "{template}");
        }
    }
}
