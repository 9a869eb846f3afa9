//! Reads rows from disk page by page, merged with newer rows in memory.

use crate::checkpoints::key_space::KeySpace;
use crate::checkpoints::kv_store::KvStore;
use crate::checkpoints::row_list::RowList;
use crate::disk::StoreError;
use relais_core::rows::{Change, merge};

/// Some rows, in order.
#[derive(Debug, Default)]
pub(crate) struct Page {
    /// The keys and values.
    pub(crate) rows: RowList,
    /// Whether there are no more rows after these.
    pub(crate) is_last: bool,
}

/// The size of a page. It has at least one row if there is any.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PageSize {
    /// It has no more bytes than this. One more row is read to find that out.
    AtMost(usize),
    /// It ends with the row that reaches one of these numbers. So the last page can be empty.
    Enough {
        /// The number of rows.
        rows: usize,
        /// The number of their bytes.
        bytes: usize,
    },
}

struct PageBuilder {
    page: Page,
    bytes: usize,
    size: PageSize,
}

impl PageBuilder {
    /// Adds a row, if it fits. Returns `false` if the page is full.
    fn add(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.bytes += key.len() + value.len() + 8;
        let (fits, has_room) = match self.size {
            PageSize::AtMost(bytes) => [self.bytes <= bytes || self.page.rows.len() == 0; 2].into(),
            PageSize::Enough { rows, bytes } => (true, self.page.rows.len() + 1 < rows && self.bytes < bytes),
        };
        if fits {
            self.page.rows.push(key, value);
        }
        self.page.is_last = has_room;
        has_room
    }
}

/// Reads the rows `from..to`, in order or in reverse order. An empty `to` means no upper bound. `overlays` are the
/// changes in that range, the newest first.
pub(crate) fn read_page<'o>(
    kv: &KvStore,
    space: KeySpace,
    overlays: impl Iterator<Item = impl DoubleEndedIterator<Item = Change<'o>>>,
    (from, to): (&[u8], &[u8]),
    reverse: bool,
    size: PageSize,
) -> Result<Page, StoreError> {
    let mut builder = PageBuilder { page: Page { rows: RowList::default(), is_last: true }, bytes: 0, size };
    if !to.is_empty() && from >= to {
        return Ok(builder.page);
    }
    let mut overlay = merge(overlays, reverse);
    let mut next = overlay.next();
    let end = if to.is_empty() { space.end() } else { space.key(to) };
    let (mut rows, mut has_room) = (RowList::default(), true);
    kv.scan(&space.first_block_key(kv, from)?, &end, reverse, &mut |kv_key, stored| {
        space.read_block(kv, kv_key, stored, &mut rows)?;
        if reverse {
            rows.reverse();
        }
        for (key, row) in rows.iter().filter(|(key, _)| *key >= from && (to.is_empty() || *key < to)) {
            let is_before = |overlay: &[u8]| if reverse { overlay > key } else { overlay < key };
            while let Some((overlay_key, row)) = next.filter(|(overlay_key, _)| has_room && is_before(overlay_key)) {
                has_room = row.is_none_or(|row| builder.add(overlay_key, row));
                next = overlay.next();
            }
            if !has_room {
                break;
            }
            if let Some((overlay_key, row)) = next.filter(|(overlay_key, _)| *overlay_key == key) {
                has_room = row.is_none_or(|row| builder.add(overlay_key, row));
                next = overlay.next();
            } else {
                has_room = builder.add(key, row);
            }
        }
        Ok(has_room)
    })?;
    while let Some((overlay_key, row)) = next.filter(|_| has_room) {
        has_room = row.is_none_or(|row| builder.add(overlay_key, row));
        next = overlay.next();
    }
    Ok(builder.page)
}
