//! Reads and converts the rows of a file on a second thread, while the database inserts the previous ones.

use crate::error::Result;
use crate::format::Reader;
use crate::row::Row;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

const CHUNK_BYTES: usize = 1 << 18;
/// Together, the chunks hold a whole batch.
const CHUNKS: usize = 10;

/// A row as it was read, and its values for the table.
pub(super) struct Prepared {
    pub(super) line: u64,
    pub(super) read: Row,
    pub(super) fitted: Row,
    /// The error if the row doesn't fit the table.
    pub(super) fit: Result<()>,
}

/// Chunks go back to the reading thread, which reuses their buffers.
#[derive(Default)]
struct Chunk {
    rows: Vec<Prepared>,
    bytes: usize,
}

/// Passes each row to `consume`, in order. `convert` completes the row that was read, and fills in the converted one.
///
/// An error in the file is only returned after the rows before it were consumed.
pub(super) fn for_each_row(
    reader: &mut dyn Reader,
    convert: impl Fn(&mut Row, &mut Row) -> Result<()> + Send,
    mut consume: impl FnMut(&Prepared) -> Result<()>,
) -> Result<()> {
    thread::scope(|scope| {
        let (full_sender, full) = mpsc::channel();
        let (consumed_sender, consumed) = mpsc::channel();
        let reading = scope.spawn(move || produce(reader, &convert, &full_sender, &consumed));

        // Returning early closes both channels, which stops the other thread.
        for chunk in full {
            chunk.rows.iter().try_for_each(&mut consume)?;
            _ = consumed_sender.send(chunk);
        }
        reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn produce(
    reader: &mut dyn Reader,
    convert: &impl Fn(&mut Row, &mut Row) -> Result<()>,
    full: &Sender<Chunk>,
    consumed: &Receiver<Chunk>,
) -> Result<()> {
    let mut bytes_ahead = 0;
    loop {
        // The limit counts bytes, so that nothing is read while a huge row is being inserted.
        let mut chunk = Chunk::default();
        while bytes_ahead >= CHUNKS * CHUNK_BYTES {
            let Ok(returned) = consumed.recv() else { return Ok(()) };
            bytes_ahead -= returned.bytes;
            // The buffers of a huge row would fill the chunk each time that they are reused.
            if returned.bytes < 2 * CHUNK_BYTES {
                chunk = returned;
            }
        }

        let has_more = chunk.fill(reader, convert);
        bytes_ahead += chunk.bytes;
        if full.send(chunk).is_err() || !has_more? {
            return Ok(());
        }
    }
}

impl Chunk {
    /// Replaces the rows with the next ones. Returns `false` at the end of the file.
    fn fill(&mut self, reader: &mut dyn Reader, convert: &impl Fn(&mut Row, &mut Row) -> Result<()>) -> Result<bool> {
        let mut spare = std::mem::take(&mut self.rows);
        self.rows.reserve(spare.len());
        self.bytes = 0;

        while self.bytes < CHUNK_BYTES {
            let (mut read, mut fitted) = spare.pop().map(|row| (row.read, row.fitted)).unwrap_or_default();
            let Some(line) = reader.read(&mut read)? else { return Ok(false) };
            let fit = convert(&mut read, &mut fitted);

            // A reused buffer may be larger than its row. Counting all of it keeps large buffers from piling up.
            self.bytes += read.allocated() + fitted.allocated();
            self.rows.push(Prepared { line, read, fitted, fit });
        }
        Ok(true)
    }
}
