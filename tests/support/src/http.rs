//! A small HTTP/1.1 client: one connection, one request at a time, no redirects, no TLS.
//!
//! It never sends a request twice, so a test knows when its request left and what became of it. Benchmarks can build a request
//! once and send it many times, which leaves more CPU for the cluster that they measure.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// A blocking client, which connects when needed.
#[derive(Debug)]
pub struct Http {
    addr: SocketAddr,
    limit: Duration,
    stream: Option<BufReader<TcpStream>>,
}

/// For benchmarks that need more connections than they could have threads.
#[derive(Debug)]
pub struct AsyncHttp {
    stream: tokio::net::TcpStream,
    buffer: Vec<u8>,
}

#[derive(Clone, Debug)]
pub struct Answer {
    pub status: u16,
    /// The names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Answer {
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Returns the body as JSON, or `Null` if it is not JSON.
    #[must_use]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

impl Http {
    /// Creates a client of `addr` that waits up to `limit` for each part of an answer.
    #[must_use]
    pub fn new(addr: SocketAddr, limit: Duration) -> Self {
        Self { addr, limit, stream: None }
    }

    /// Like [`Self::new`], but connects immediately.
    pub fn open(addr: SocketAddr, limit: Duration) -> io::Result<Self> {
        let client = Self::new(addr, limit);
        Ok(Self { stream: Some(client.connect()?), ..client })
    }

    /// After an error, it is unknown whether the request was carried out.
    pub fn send(&mut self, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<Answer> {
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        self.send_built(&request_to(&self.addr.to_string(), method, target, &headers, body))
    }

    /// Sends a request that was built with [`request`].
    pub fn send_built(&mut self, request: &[u8]) -> io::Result<Answer> {
        let mut stream = self.stream.take().map_or_else(|| self.connect(), Ok)?;
        stream.get_mut().write_all(request)?;
        let answer = read_answer(&mut stream)?;
        if answer.header("connection") != Some("close") {
            self.stream = Some(stream);
        }
        Ok(answer)
    }

    fn connect(&self) -> io::Result<BufReader<TcpStream>> {
        let stream = TcpStream::connect_timeout(&self.addr, CONNECT_LIMIT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.limit))?;
        stream.set_write_timeout(Some(self.limit))?;
        Ok(BufReader::new(stream))
    }
}

impl AsyncHttp {
    pub async fn open(addr: SocketAddr) -> io::Result<Self> {
        let stream = tokio::net::TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, buffer: Vec::with_capacity(4 << 10) })
    }

    pub async fn send_built(&mut self, request: &[u8]) -> io::Result<Answer> {
        self.buffer.clear();
        self.stream.write_all(request).await?;
        while self.stream.read_buf(&mut self.buffer).await? > 0 {
            match read_answer(&mut self.buffer.as_slice()) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                complete => return complete,
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Builds a request that can be sent repeatedly, to any node. Each header ends with `\r\n`.
#[must_use]
pub fn request(method: &str, target: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    request_to("localhost", method, target, headers, body)
}

fn request_to(host: &str, method: &str, target: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let head = format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\n{headers}\r\n", body.len());
    [head.as_bytes(), body].concat()
}

fn bad(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}

fn line(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    if !line.ends_with('\n') {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
    }
    Ok(line.trim_end().to_owned())
}

fn read_answer(stream: &mut impl BufRead) -> io::Result<Answer> {
    let first = line(stream)?;
    let status = first.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or_else(|| bad("no status"))?;
    let mut headers = Vec::new();
    loop {
        let line = line(stream)?;
        let Some((name, value)) = line.split_once(':') else { break };
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let mut answer = Answer { status, headers, body: Vec::new() };
    if answer.header("transfer-encoding").is_some() {
        read_chunks(stream, &mut answer.body)?;
    } else if let Some(length) = answer.header("content-length") {
        let length: usize = length.parse().map_err(|_| bad("no length"))?;
        answer.body.resize(length, 0);
        stream.read_exact(&mut answer.body)?;
    }
    Ok(answer)
}

fn read_chunks(stream: &mut impl BufRead, body: &mut Vec<u8>) -> io::Result<()> {
    loop {
        let length = usize::from_str_radix(&line(stream)?, 16).map_err(|_| bad("no chunk"))?;
        let start = body.len();
        body.resize(start + length, 0);
        stream.read_exact(&mut body[start..])?;
        line(stream)?;
        if length == 0 {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_answers_are_errors() {
        let mut text = &b"HTTP/1.1 201 Created\r\nContent-Length: 2\r\nRelais-Epoch: 7\r\n\r\n{}HTTP/1.1 "[..];
        let answer = read_answer(&mut text).unwrap();
        assert_eq!((answer.status, answer.header("relais-epoch"), answer.text()), (201, Some("7"), "{}".to_owned()));
        let mut text = &b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n1\r\nd\r\n0\r\n\r\n"[..];
        assert_eq!(read_answer(&mut text).unwrap().text(), "abcd");
        for cut in [&b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc"[..], b"HTTP/1.1 200", b""] {
            assert!(read_answer(&mut &cut[..]).is_err());
        }
    }
}
