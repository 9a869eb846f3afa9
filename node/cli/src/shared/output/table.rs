//! Tables that fit the terminal. Without a terminal they are plain text of any width.

use crate::shared::failure::{Failure, one_line};
use crate::shared::output::Printer;
use comfy_table::{Cell, Color, ColumnConstraint, ContentArrangement, Row, presets};

const WIDTH_WITHOUT_TERMINAL: u16 = 10_000;

/// A table that is being built.
pub(crate) struct Table {
    inner: comfy_table::Table,
    printer: Printer,
}

impl Table {
    /// Creates a table with these columns. The first column is never wrapped.
    pub(crate) fn new(printer: Printer, columns: &[&str]) -> Self {
        let mut inner = comfy_table::Table::new();
        inner.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
        // A serial console, or the terminal of a new container, reports a width of 0.
        let width = inner.width().filter(|width| printer.terminal && *width > 0);
        if !printer.colour {
            inner.force_no_tty();
        }
        inner.set_width(width.unwrap_or(WIDTH_WITHOUT_TERMINAL));
        inner.set_header(columns.iter().map(|name| bold(Cell::new(name), printer)));
        let last = columns.len().saturating_sub(1);
        for (at, column) in inner.column_iter_mut().enumerate() {
            column.set_padding((0, if at == last { 0 } else { 2 }));
        }
        if let Some(first) = inner.column_mut(0) {
            first.set_constraint(ColumnConstraint::ContentWidth);
        }
        Self { inner, printer }
    }

    /// Creates a table of names and values, without a header. See [`Table::field`].
    pub(crate) fn key_values(printer: Printer) -> Self {
        Self::new(printer, &["", ""]).without_header()
    }

    /// Adds a row of one line. Text that does not fit is cut off, and control characters are removed.
    pub(crate) fn row<T: AsRef<str>>(&mut self, cells: impl IntoIterator<Item = T>) {
        let cells: Vec<Cell> = cells.into_iter().map(|text| self.cell(text.as_ref())).collect();
        let mut row = Row::from(cells);
        row.max_height(1);
        self.inner.add_row(row);
    }

    /// Removes the header.
    pub(crate) fn without_header(mut self) -> Self {
        self.inner.set_header(Vec::<Cell>::new());
        self
    }

    /// Adds a row whose text is wrapped.
    pub(crate) fn wrapped_row<T: AsRef<str>>(&mut self, cells: impl IntoIterator<Item = T>) {
        let cells: Vec<Cell> = cells.into_iter().map(|text| self.cell(text.as_ref())).collect();
        self.inner.add_row(Row::from(cells));
    }

    /// Returns true if the terminal has at least this many columns, or if there is no terminal.
    pub(crate) fn terminal_fits(printer: Printer, characters: u16) -> bool {
        !printer.terminal || comfy_table::Table::new().width().is_none_or(|width| width == 0 || width >= characters)
    }

    /// Adds a name and a value, unless the value is empty.
    pub(crate) fn field(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            let cells = [bold(Cell::new(name), self.printer), self.cell(value)];
            self.inner.add_row(cells.to_vec());
        }
    }

    /// Prints the table.
    pub(crate) fn print(self) -> Result<(), Failure> {
        self.printer.styled_line(&self.lines().join("\n"))
    }

    /// Returns the lines that [`Table::print`] prints.
    pub(crate) fn lines(&self) -> Vec<String> {
        let text = self.inner.to_string();
        text.lines().map(|line| line.trim_end().to_owned()).skip_while(String::is_empty).collect()
    }

    fn cell(&self, text: &str) -> Cell {
        let cell = Cell::new(one_line(text));
        match colour_of(text) {
            Some(colour) if self.printer.colour => cell.fg(colour),
            _ => cell,
        }
    }
}

fn bold(cell: Cell, printer: Printer) -> Cell {
    if printer.colour { cell.add_attribute(comfy_table::Attribute::Bold) } else { cell }
}

/// Returns the colour of a state: green is fine, yellow needs attention, red is a problem.
fn colour_of(text: &str) -> Option<Color> {
    match text {
        "succeeded" | "online" | "running" | "ok" => Some(Color::Green),
        "failed" | "failing" | "late" | "wrong" | "lost" | "timed_out" | "expired" | "offline" | "no dispatcher" => {
            Some(Color::Red)
        }
        "retrying" | "missed" | "waiting" | "warning" | "suspect" | "limited" | "draining" | "running (limited)" => {
            Some(Color::Yellow)
        }
        "cancelled" | "left" => Some(Color::DarkGrey),
        _ => None,
    }
}
