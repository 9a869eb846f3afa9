//! An HTTP/1.1 client that uses little CPU: one persistent connection, one request at a time, requests built in
//! advance. It never sends a request twice, and understands only answers of `relais`.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// The size of one read.
const READ_BYTES: usize = 64 << 10;
/// The length of an id as text.
const ID_CHARS: usize = 36;

/// A connection to one node for a task. Many of them need no thread each.
#[derive(Debug)]
pub struct AsyncConnection {
    stream: tokio::net::TcpStream,
    buffer: Vec<u8>,
}

/// A connection to one node that blocks its thread.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}

/// Builds a complete request, which can be sent repeatedly. Each header ends with `\r\n`.
#[must_use]
pub fn request(method: &str, target: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n{headers}\r\n");
    let mut bytes = head.into_bytes();
    bytes.extend_from_slice(body);
    bytes
}

impl Connection {
    /// Connects to a node. Each read and write may take up to `limit`.
    ///
    /// # Errors
    /// When nobody listens there.
    pub fn open(addr: SocketAddr, limit: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&addr, CONNECT_LIMIT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_write_timeout(Some(limit))?;
        Ok(Self { stream, buffer: Vec::with_capacity(4 << 10) })
    }

    /// Sends a request and reads the response.
    ///
    /// # Errors
    /// When the connection fails; whether the request was carried out is then not known, and the connection
    /// is of no further use.
    pub fn send(&mut self, request: &[u8]) -> io::Result<Answer> {
        self.buffer.clear();
        self.stream.write_all(request)?;
        loop {
            self.read_more()?;
            if let Some(answer) = whole_answer(&self.buffer)? {
                return Ok(answer);
            }
        }
    }

    fn read_more(&mut self) -> io::Result<()> {
        let start = self.buffer.len();
        self.buffer.resize(start + READ_BYTES, 0);
        let read = self.stream.read(&mut self.buffer[start..]);
        self.buffer.truncate(start + *read.as_ref().unwrap_or(&0));
        if read? == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }
}

impl AsyncConnection {
    /// Connects to a node.
    ///
    /// # Errors
    /// When nobody listens there.
    pub async fn open(addr: SocketAddr) -> io::Result<Self> {
        let stream = tokio::net::TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, buffer: Vec::with_capacity(4 << 10) })
    }

    /// Sends a request and reads the response.
    ///
    /// # Errors
    /// As [`Connection::send`].
    pub async fn send(&mut self, request: &[u8]) -> io::Result<Answer> {
        self.buffer.clear();
        self.stream.write_all(request).await?;
        while self.stream.read_buf(&mut self.buffer).await? > 0 {
            if let Some(answer) = whole_answer(&self.buffer)? {
                return Ok(answer);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Returns the response in `bytes`, or `None` if a part of it is still missing.
fn whole_answer(bytes: &[u8]) -> io::Result<Option<Answer>> {
    let Some(head) = bytes.windows(4).position(|four| four == b"\r\n\r\n").map(|end| end + 4) else { return Ok(None) };
    let (status, length) = read_head(&bytes[..head])?;
    Ok(bytes.get(head..head + length).map(|body| Answer { status, body: body.to_vec() }))
}

/// Returns the status and the length of the body.
fn read_head(head: &[u8]) -> io::Result<(u16, usize)> {
    let bad = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let text = std::str::from_utf8(head).map_err(|_| bad("the head is no text"))?;
    let mut lines = text.split("\r\n");
    let status = lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok());
    let named = lines.filter_map(|line| line.split_once(':'));
    let mut lengths = named.filter(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    let length = lengths.next().and_then(|(_, value)| value.trim().parse().ok());
    Ok((status.ok_or_else(|| bad("no status"))?, length.ok_or_else(|| bad("no length"))?))
}

impl Answer {
    /// Returns the job ids in the body, in order. It does not parse the JSON, because the client shares the CPU with
    /// the cluster that it measures.
    pub fn ids(&self) -> impl Iterator<Item = u128> {
        const FIELD: &[u8] = b"\"id\":\"";
        let mut rest = &self.body[..];
        std::iter::from_fn(move || {
            let at = rest.windows(FIELD.len()).position(|six| six == FIELD)? + FIELD.len();
            let id = parse_id(rest.get(at..at + ID_CHARS)?)?;
            rest = &rest[at + ID_CHARS..];
            Some(id)
        })
    }

    /// Returns the body as JSON, or `Null` if it is invalid.
    #[must_use]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Returns the body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Parses an id in its usual form, with dashes.
#[must_use]
pub fn parse_id(text: &[u8]) -> Option<u128> {
    let mut digits = text.iter().filter(|byte| **byte != b'-');
    let id = digits
        .by_ref()
        .take(32)
        .try_fold(0u128, |id, byte| Some(id << 4 | u128::from(char::from(*byte).to_digit(16)?)))?;
    (text.len() == ID_CHARS && digits.next().is_none()).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_heads_are_parsed() {
        let head = b"HTTP/1.1 201 Created\r\nRelais-Epoch: 2\r\ncontent-length: 17\r\n\r\n";
        assert_eq!(read_head(head).unwrap(), (201, 17));
        assert!(read_head(b"HTTP/1.1 201 Created\r\n\r\n").is_err());
        assert!(read_head(b"nonsense\r\ncontent-length: 1\r\n\r\n").is_err());
    }

    #[test]
    fn ids_are_found_in_order() {
        let one = "00000000-0000-7000-8000-0000000000ff";
        let two = "00000000-0000-7000-8000-000000000100";
        let body = format!("{{\"results\":[{{\"status\":201,\"id\":\"{one}\"}},{{\"status\":201,\"id\":\"{two}\"}}]}}");
        let answer = Answer { status: 200, body: body.into_bytes() };
        let low: Vec<u128> = answer.ids().map(|id| id & 0xffff).collect();
        assert_eq!(low, [0xff, 0x100]);
        assert_eq!(parse_id(b"00000000-0000-7000-8000-00000000zzzz"), None);
    }
}
