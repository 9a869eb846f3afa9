//! Chooses a sheet and streams its rows. The cell reader of `calamine` borrows its workbook, so a thread holds both.

use super::cell::Cell;
use super::number_format::FormattedCells;
use super::totals::{self, TotalsRow};
use crate::error::{Error, Result};
use crate::format::lines::ROW_MAX;
use calamine::{Reader, SheetType, SheetVisible, Xlsx, XlsxError};
use relais_formats::Format;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Both .xls files and encrypted workbooks begin with these bytes.
const COMPOUND_FILE: [u8; 4] = [0xd0, 0xcf, 0x11, 0xe0];
const LINES_AHEAD: usize = 16;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

type Workbook = Xlsx<BufReader<File>>;

/// A row of a sheet.
pub(super) struct Line {
    /// The number that Excel shows, from 1.
    pub(super) number: u64,
    /// The cells by their positions, from 0.
    pub(super) cells: BTreeMap<u32, Cell>,
}

impl Line {
    pub(super) fn empty(number: u64) -> Self {
        Self { number, cells: BTreeMap::new() }
    }

    /// Returns the cells that are not blank, with their positions.
    pub(super) fn filled(&self) -> impl Iterator<Item = (u32, &Cell)> {
        self.cells.iter().filter(|(_, cell)| !cell.is_blank()).map(|(position, cell)| (*position, cell))
    }

    /// Describes the problem of a cell, with an address like `B7`.
    pub(super) fn blame(&self, position: u32, problem: &str) -> String {
        let mut letters = String::new();
        let mut rest = Some(position);
        while let Some(position) = rest {
            letters.insert(0, char::from(b'A' + (position % 26) as u8));
            rest = (position / 26).checked_sub(1);
        }
        format!("cell {letters}{} {problem}", self.number)
    }
}

/// The rows with a value that stand below the title.
pub(super) struct Sheet {
    lines: Receiver<Line>,
    thread: Option<JoinHandle<Result<()>>>,
    pub(super) layout: Layout,
}

/// What a sheet declares about its rows.
#[derive(Default)]
pub(super) struct Layout {
    pub(super) last_merged_line: Option<u64>,
    pub(super) totals_rows: Vec<TotalsRow>,
    pub(super) has_unreadable_tables: bool,
}

impl Sheet {
    pub(super) fn open(file: File, format: &Format, keep_alive: &mut dyn FnMut() -> Result<()>) -> Result<Self> {
        let (line_sender, lines) = sync_channel(LINES_AHEAD);
        let (opened_sender, opened) = sync_channel(1);
        let format = format.clone();
        let work = move || -> Result<()> {
            let archive = file.try_clone()?;
            let mut workbook = open_workbook(file)?;
            let Some(name) = choose(&mut workbook, format.sheet.as_deref())? else { return Ok(()) };
            let merged = workbook.merge_cells_by_sheet_name(&name).map_err(damaged)?;
            let last_merged_line = merged.iter().map(|range| u64::from(range.end.0) + 1).max();
            let formats =
                FormattedCells::read(&mut workbook.worksheet_cells_reader(&name).map_err(damaged)?).map_err(damaged)?;

            // Both handles share one position, on which the workbook's buffer relies.
            let position = (&archive).stream_position()?;
            let totals_rows = totals::of_sheet(&archive, &name);
            (&archive).seek(SeekFrom::Start(position))?;

            let has_unreadable_tables = totals_rows.is_err();
            send(
                &opened_sender,
                Layout { last_merged_line, totals_rows: totals_rows.unwrap_or_default(), has_unreadable_tables },
            )?;
            stream(&mut workbook, &name, &formats, format.skip_lines, &line_sender)
        };
        let thread = thread::Builder::new()
            .spawn(work)
            .map_err(|error| Error::Failed(format!("failed to start a thread: {error}; check the job's limits")))?;

        let layout = loop {
            match opened.recv_timeout(KEEP_ALIVE_INTERVAL) {
                Ok(layout) => break layout,
                Err(RecvTimeoutError::Timeout) => keep_alive()?,
                // The first read reports why the thread has ended.
                Err(RecvTimeoutError::Disconnected) => break Layout::default(),
            }
        };
        Ok(Self { lines, thread: Some(thread), layout })
    }

    pub(super) fn read(&mut self) -> Result<Option<Line>> {
        if let Ok(line) = self.lines.recv() {
            return Ok(Some(line));
        }
        // Only the thread's result tells the end of the sheet from a failure.
        if let Some(thread) = self.thread.take() {
            thread.join().map_err(|_| damaged("the reader crashed"))??;
        }
        Ok(None)
    }
}

fn send<T>(sender: &SyncSender<T>, value: T) -> Result<()> {
    sender.send(value).map_err(|_| Error::Failed("the load has stopped reading".to_owned()))
}

fn damaged(cause: impl Display) -> Error {
    let cause = cause.to_string();
    Error::Fatal(format!("the file is corrupt or is not an .xlsx workbook ({cause:.200}); save it as .xlsx again"))
}

fn open_workbook(mut file: File) -> Result<Workbook> {
    let mut start = Vec::new();
    file.rewind()?;
    (&file).take(COMPOUND_FILE.len() as u64).read_to_end(&mut start)?;
    file.rewind()?;

    match Workbook::new(BufReader::new(file)) {
        Err(XlsxError::Password) => {
            Err(Error::Fatal("the workbook is encrypted; save it without a password or a sensitivity label".to_owned()))
        }
        // An .xls file can contain a ZIP archive with its theme, so it may even have opened.
        _ if start == COMPOUND_FILE => {
            Err(Error::Fatal("the file is in the old .xls format; save it as .xlsx".to_owned()))
        }
        opened => opened.map_err(damaged),
    }
}

/// Returns the name of the sheet to load, or `None` if all sheets are empty.
fn choose(workbook: &mut Workbook, wanted: Option<&str>) -> Result<Option<String>> {
    let sheets = workbook.sheets_metadata().iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
    let names: Vec<String> = sheets.map(|sheet| sheet.name.clone()).collect();
    if names.is_empty() {
        return Err(damaged("it has no sheets"));
    }

    if let Some(wanted) = wanted {
        // Excel allows no two names that differ only by case.
        return match names.iter().find(|name| name.to_lowercase() == wanted.to_lowercase()) {
            Some(name) => Ok(Some(name.clone())),
            None => Err(ask_for_sheet(&format!("no sheet {wanted:?}"), &names)),
        };
    }

    let mut filled = Vec::new();
    for name in names {
        if has_value(workbook, &name)? {
            filled.push(name);
        }
    }
    // Hidden sheets usually hold lookup lists for the visible one.
    let is_visible = |name: &String| {
        workbook.sheets_metadata().iter().any(|sheet| sheet.name == *name && sheet.visible == SheetVisible::Visible)
    };
    if filled.iter().filter(|name| is_visible(name)).count() == 1 {
        filled.retain(is_visible);
    }
    if filled.len() > 1 {
        return Err(ask_for_sheet("several non-empty sheets", &filled));
    }
    Ok(filled.pop())
}

fn ask_for_sheet(found: &str, names: &[String]) -> Error {
    let names = format!("{names:?}");
    Error::Fatal(format!("the workbook has {found}; set `format.sheet` to one of {names:.1000}"))
}

fn has_value(workbook: &mut Workbook, name: &str) -> Result<bool> {
    let is_1904 = workbook.has_1904_epoch();
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    while let Some(record) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        if Cell::of(record, is_1904, None).is_some_and(|cell| !cell.is_blank()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn stream(
    workbook: &mut Workbook,
    name: &str,
    formats: &FormattedCells,
    skip_lines: u32,
    sender: &SyncSender<Line>,
) -> Result<()> {
    let is_1904 = workbook.has_1904_epoch();
    let mut cells = workbook.worksheet_cells_reader(name).map_err(damaged)?;
    let finish = |line: Line| {
        let is_wanted = line.number > u64::from(skip_lines) && line.filled().next().is_some();
        if is_wanted { send(sender, line) } else { Ok(()) }
    };

    let mut line = Line::empty(0);
    let mut bytes = 0;
    while let Some(record) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        let (index, position) = record.pos;
        let number = u64::from(index) + 1;
        let Some(cell) = Cell::of(record, is_1904, formats.at((index, position))) else { continue };
        if number > line.number {
            finish(line)?;
            line = Line::empty(number);
            bytes = 0;
        }

        if number < line.number || line.cells.contains_key(&position) {
            return Err(damaged("its cells are out of order"));
        }
        bytes += size_of::<Cell>() + cell.text.len();
        if bytes > ROW_MAX {
            return Err(Error::Fatal(format!("row {number} is larger than 16 MiB; check the file")));
        }
        line.cells.insert(position, cell);
    }
    finish(line)
}
