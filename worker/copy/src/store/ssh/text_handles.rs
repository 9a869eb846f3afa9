//! Turns the handles of an SFTP server into hexadecimal text, and back. They are any bytes, but the client library keeps
//! them as UTF-8.

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream};

const BUFFER_BYTES: usize = 512 << 10;
const PACKET_MAX: usize = 16 << 20;
/// A packet begins with its type and the id of its request.
const HEAD_BYTES: usize = 5;
/// The requests that begin with a handle: close, read, write, fstat, fsetstat and readdir.
const WITH_HANDLE: [u8; 6] = [4, 5, 6, 8, 10, 12];
const HANDLE: u8 = 102;
const EXTENDED: u8 = 200;
const FSYNC: &[u8] = b"\0\0\0\x11fsync@openssh.com";

/// Returns the stream for the client. It ends when either side does.
pub(super) fn between(
    from_server: impl AsyncRead + Send + Unpin + 'static,
    to_server: impl AsyncWrite + Send + Unpin + 'static,
) -> DuplexStream {
    let (client, own) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        let (from_client, to_client) = tokio::io::split(own);
        tokio::select! {
            _ = pass(from_server, to_client, in_answer, encode) => {}
            _ = pass(from_client, to_server, in_request, decode) => {}
        }
    });
    client
}

fn in_answer(packet: &[u8]) -> Option<usize> {
    (*packet.first()? == HANDLE).then_some(HEAD_BYTES)
}

fn in_request(packet: &[u8]) -> Option<usize> {
    match *packet.first()? {
        EXTENDED => packet.get(HEAD_BYTES..)?.starts_with(FSYNC).then_some(HEAD_BYTES + FSYNC.len()),
        kind => WITH_HANDLE.contains(&kind).then_some(HEAD_BYTES),
    }
}

/// The prefix keeps an empty handle from looking like none.
fn encode(handle: &[u8]) -> Option<Vec<u8>> {
    Some(handle.iter().fold("h".to_owned(), |text, byte| format!("{text}{byte:02x}")).into())
}

fn decode(text: &[u8]) -> Option<Vec<u8>> {
    text.get(1..)?.chunks(2).map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()).collect()
}

/// Forwards packets. `find` returns where one has a handle.
async fn pass(
    from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    find: fn(&[u8]) -> Option<usize>,
    convert: fn(&[u8]) -> Option<Vec<u8>>,
) -> io::Result<()> {
    let (mut from, mut packet) = (BufReader::new(from), Vec::new());
    loop {
        let length = from.read_u32().await? as usize;
        if length > PACKET_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        packet.resize(length, 0);
        from.read_exact(&mut packet).await?;
        let parts = |at: usize| {
            let (size, rest) = packet.get(at..)?.split_first_chunk()?;
            let (handle, rest) = rest.split_at_checked(u32::from_be_bytes(*size) as usize)?;
            // The protocol allows 256 bytes.
            let handle = convert(Some(handle).filter(|handle| handle.len() <= 1_024)?)?;
            Some(([&packet[..at], &(handle.len() as u32).to_be_bytes()[..], &handle[..]].concat(), rest))
        };
        let (head, rest) = match find(&packet) {
            Some(at) => parts(at).ok_or(io::ErrorKind::InvalidData)?,
            None => (Vec::new(), &packet[..]),
        };
        to.write_all(&[&((head.len() + rest.len()) as u32).to_be_bytes()[..], &head[..], rest].concat()).await?;
    }
}
