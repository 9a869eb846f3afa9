//! The framing that backups and fallback snapshots share: a sequence of parts, each preceded by its length.
//!
//! The first part describes the file. Each further part is a compressed page of rows, in the encoding of
//! [`row_codec`](crate::checkpoints::row_codec).

use std::io::{self, Read, Write};

/// The maximum size of a part. A page has about 1 MiB, or a single larger row.
const PART_BYTES_MAX: usize = 32 << 20;

pub(crate) fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

pub(crate) fn write_part(out: &mut impl Write, part: &[u8]) -> io::Result<()> {
    out.write_all(&(part.len() as u32).to_le_bytes())?;
    out.write_all(part)
}

pub(crate) fn write_page(out: &mut impl Write, rows: &[u8]) -> io::Result<()> {
    write_part(out, &lz4_flex::block::compress_prepend_size(rows))
}

/// Returns the next part, or `None` at the end of the file.
pub(crate) fn read_part(from: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = Vec::new();
    from.take(4).read_to_end(&mut length)?;
    let length = match <[u8; 4]>::try_from(length) {
        Ok(length) => u32::from_le_bytes(length) as usize,
        Err(length) if length.is_empty() => return Ok(None),
        Err(_) => return Err(io::ErrorKind::UnexpectedEof.into()),
    };
    if length > PART_BYTES_MAX {
        return Err(invalid("it contains a section that is too large"));
    }
    let mut part = vec![0; length];
    from.read_exact(&mut part)?;
    Ok(Some(part))
}

/// Returns the next encoded rows, or `None` at the end of the file.
pub(crate) fn read_page(from: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let Some(page) = read_part(from)? else { return Ok(None) };
    let length = page.first_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize);
    if length > PART_BYTES_MAX {
        return Err(invalid("it contains a page of rows that is too large"));
    }
    lz4_flex::block::decompress_size_prepended(&page)
        .map(Some)
        .map_err(|_| invalid("it contains an invalid page of rows"))
}
