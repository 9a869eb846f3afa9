//! A mock of SQL Server for answers that a test can't provoke from a real one. It speaks just enough TDS for an export.

use crate::proxy::listen;
use crate::run::End;
use serde_json::json;
use std::io::{self, Read, Write};
use std::net::TcpStream;

const HEADER_BYTES: usize = 8;
const ANSWER: u8 = 4;
pub(super) const LOGIN: u8 = 0x10;
const PRELOGIN: u8 = 0x12;
const LAST_PACKET: u8 = 1;
/// A table of two options, and their values: version 16, and no support for encryption.
const PRELOGIN_ANSWER: [u8; 18] = [0, 0, 11, 0, 6, 1, 0, 17, 0, 1, 0xff, 16, 0, 0, 0, 0, 0, 2];
const DONE: [u8; 13] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const COLUMNS: u8 = 0x81;
const ERROR: u8 = 0xaa;
const ROW: u8 = 0xd1;
/// The user type, the flags, and `nvarchar(4000)` with a collation.
const TEXT_COLUMN: [u8; 14] = [0, 0, 0, 0, 1, 0, 0xe7, 0x40, 0x1f, 0x09, 0x04, 0xd0, 0, 0x34];
/// The same for `datetime2(7)`.
const TIMESTAMP_COLUMN: [u8; 8] = [0, 0, 0, 0, 1, 0, 0x2a, 7];

pub(super) struct Request {
    pub(super) kind: u8,
    pub(super) bytes: Vec<u8>,
}

impl Request {
    pub(super) fn contains(&self, text: &str) -> bool {
        let wanted = utf16(text);
        self.bytes.windows(wanted.len()).any(|window| window == wanted)
    }
}

pub(super) fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_le_bytes(), bytes].concat()
}

pub(super) fn error(number: u32) -> Vec<u8> {
    let (state, severity) = (1, 16);
    // The message, the server and the procedure are empty, and the line is 0.
    let body = [&number.to_le_bytes()[..], &[state, severity], &[0; 8]].concat();
    [vec![ERROR], with_length(&body)].concat()
}

/// A result with one row. Each cell has its column's name, its type and its encoded value.
fn one_row(cells: &[(&str, &[u8], Vec<u8>)]) -> Vec<u8> {
    let mut bytes = vec![COLUMNS, cells.len() as u8, 0];
    for (name, kind, _) in cells {
        bytes.extend([kind, &[name.len() as u8][..], &utf16(name)].concat());
    }
    bytes.push(ROW);
    bytes.extend(cells.iter().flat_map(|(_, _, value)| value));
    bytes
}

pub(super) fn text_result(utf16: &[u8]) -> Vec<u8> {
    one_row(&[("v", &TEXT_COLUMN, with_length(utf16))])
}

pub(super) fn timestamp_result(days_since_year_1: u32, ticks: u64) -> Vec<u8> {
    let value = [&[8], &ticks.to_le_bytes()[..5], &days_since_year_1.to_le_bytes()[..3]].concat();
    one_row(&[("v", &TIMESTAMP_COLUMN, value)])
}

fn description(type_name: &str) -> Vec<u8> {
    let facts = [("name", "v"), ("system_type_name", type_name), ("precision", "27"), ("scale", "7")];
    one_row(&facts.map(|(name, value)| (name, &TEXT_COLUMN[..], with_length(&utf16(value)))))
}

fn read_request(mut client: &TcpStream) -> io::Result<Request> {
    let mut bytes = Vec::new();
    loop {
        let mut header = [0; HEADER_BYTES];
        client.read_exact(&mut header)?;
        let length = usize::from(u16::from_be_bytes([header[2], header[3]])) - HEADER_BYTES;
        client.take(length as u64).read_to_end(&mut bytes)?;
        if header[1] & LAST_PACKET != 0 {
            return Ok(Request { kind: header[0], bytes });
        }
    }
}

/// Starts a server whose queries have one column of this type. `serve` answers the login and the requests; an empty answer
/// is a success.
pub(super) fn start(type_name: &'static str, serve: impl Fn(&Request) -> Vec<u8> + Send + Sync + 'static) -> End {
    let port = listen(move |mut client| {
        loop {
            let request = read_request(&client)?;
            let body = if request.kind == PRELOGIN {
                PRELOGIN_ANSWER.to_vec()
            } else if request.contains("sp_describe_first_result_set") {
                [description(type_name), DONE.to_vec()].concat()
            } else {
                [serve(&request), DONE.to_vec()].concat()
            };
            let [high, low] = ((HEADER_BYTES + body.len()) as u16).to_be_bytes();
            client.write_all(&[&[ANSWER, LAST_PACKET, high, low, 0, 0, 1, 0], &body[..]].concat())?;
        }
    });
    let connection =
        json!({"type": "mssql", "host": "127.0.0.1", "port": port, "database": "d", "user": "u", "tls": "off"});
    End::new(connection).secret("password", "p")
}
