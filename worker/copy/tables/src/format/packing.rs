//! Compresses and unpacks text files as a whole.

use relais_formats::Compression;
use std::fs::File;
use std::io::{self, Read, Seek, Write};

/// A file that is being written.
pub(super) enum Packer {
    Plain(File),
    Gzip(flate2::write::GzEncoder<File>),
    Zstd(zstd::Encoder<'static, File>),
}

impl Packer {
    pub(super) fn new(file: File, compression: Compression) -> io::Result<Self> {
        Ok(match compression {
            Compression::Gzip => Self::Gzip(flate2::write::GzEncoder::new(file, flate2::Compression::default())),
            Compression::Zstd => {
                let mut encoder = zstd::Encoder::new(file, zstd::DEFAULT_COMPRESSION_LEVEL)?;
                encoder.include_checksum(true)?;
                Self::Zstd(encoder)
            }
            Compression::None => Self::Plain(file),
            Compression::Snappy | Compression::Lz4 => unreachable!("this compression was refused for text"),
        })
    }

    pub(super) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(file) => file.write_all(data),
            Self::Gzip(encoder) => encoder.write_all(data),
            Self::Zstd(encoder) => encoder.write_all(data),
        }
    }

    pub(super) fn finish(self) -> io::Result<File> {
        match self {
            Self::Plain(file) => Ok(file),
            Self::Gzip(encoder) => encoder.finish(),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}

/// Reads a file from its start. Its first bytes say whether it is compressed, because names often don't.
pub(super) fn unpack(mut file: File) -> io::Result<Box<dyn Read + Send>> {
    let mut head = Vec::new();
    file.rewind()?;
    (&file).take(4).read_to_end(&mut head)?;
    file.rewind()?;
    Ok(match head[..] {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(file)),
        // The second form begins with a frame that holds no data, as `pzstd` writes it.
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => Box::new(zstd::Decoder::new(file)?),
        _ => Box::new(file),
    })
}
