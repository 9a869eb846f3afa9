//! Opens the stream that the driver talks over: finds the port, and agrees on TLS. [MS-TDS] and [MC-SQLR] define both.
//!
//! The driver's own TLS would trust the machine's authorities beside `ca`, and would need a second crypto library.
//!
//! [MS-TDS]: https://learn.microsoft.com/openspecs/windows_protocols/ms-tds
//! [MC-SQLR]: https://learn.microsoft.com/openspecs/windows_protocols/mc-sqlr

use super::counts::ChangedRows;
use crate::database::tls;
use crate::error::{Error, Result};
use relais_formats::{DatabaseServer, Tls};
use rustix::net::sockopt;
use rustls::{ClientConnection, StreamOwned};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

const HEADER_BYTES: usize = 8;
/// The size of a packet until the login has agreed on another one.
const FIRST_PACKET_BYTES: usize = 4_096;
const REPLY: u8 = 0x04;
const PRELOGIN: u8 = 0x12;

const OPTION_ENCRYPTION: u8 = 1;
const OPTIONS_END: u8 = 0xff;
const ENCRYPT_ON: u8 = 1;
const ENCRYPT_NOT_SUPPORTED: u8 = 2;
const ENCRYPT_REQUIRED: u8 = 3;

const BROWSER_PORT: u16 = 1_434;
const BROWSER_ASKS_FOR_INSTANCE: u8 = 4;
const BROWSER_WAIT: Duration = Duration::from_secs(1);
const BROWSER_TRIES: usize = 3;
const KEEPALIVE: Duration = Duration::from_secs(30);

trait Duplex: Read + Write + Send {}
impl<T: Read + Write + Send> Duplex for T {}

/// A connection that is ready for the login.
pub(super) struct Stream {
    inner: Box<dyn Duplex>,
    /// The rest of the packet that the driver reads.
    unread: VecDeque<u8>,
    /// The driver begins with a prelogin of its own. That is dropped, and gets the answer that the server has given to ours.
    is_in_prelogin: bool,
    changed_rows: ChangedRows,
}

impl Stream {
    pub(super) fn open(mut socket: TcpStream, server: &DatabaseServer, changed_rows: ChangedRows) -> Result<Self> {
        let wants_tls = server.tls != Tls::Off;
        send(&mut socket, &prelogin(wants_tls)).map_err(failed)?;
        let answer = next_packet(&mut socket).map_err(failed)?;
        let offered = encryption_of(&answer[HEADER_BYTES..]).ok_or_else(|| failed(not_sql_server()))?;

        let inner: Box<dyn Duplex> = match (wants_tls, matches!(offered, ENCRYPT_ON | ENCRYPT_REQUIRED)) {
            (true, true) => Box::new(encrypt(socket, server)?),
            (true, false) => return Err(Error::no_tls()),
            (false, true) => return Err(Error::Fatal("the server requires TLS; remove `tls=off`".to_owned())),
            (false, false) => Box::new(socket),
        };
        Ok(Self { inner, unread: answer.into(), is_in_prelogin: true, changed_rows })
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.is_in_prelogin = false;
        if self.unread.is_empty() {
            let packet = next_packet(&mut self.inner)?;
            self.changed_rows.watch(&packet[HEADER_BYTES..]);
            self.unread = packet.into();
        }
        self.unread.read(buffer)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_in_prelogin { Ok(bytes.len()) } else { self.inner.write(bytes) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

pub(super) fn failed(error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => Error::of_network("the server didn't respond in time"),
        ErrorKind::UnexpectedEof => Error::of_network("the server closed the connection"),
        _ => Error::of_network(&error.to_string()),
    }
}

fn not_sql_server() -> io::Error {
    io::Error::other("the response doesn't look like it came from SQL Server")
}

/// Connects to the first address that answers. Reads from the socket end after `timeout`.
pub(super) fn connect(server: &DatabaseServer, timeout: Duration) -> Result<TcpStream> {
    let addresses: Vec<SocketAddr> = (server.host.as_str(), server.port).to_socket_addrs().map_err(failed)?.collect();
    let mut last_error = io::Error::other("the hostname didn't resolve to an address");

    // The listener of an availability group has an address in each subnet, and only one of them answers.
    for address in &addresses {
        match connect_to(*address, server.instance.as_deref(), timeout / addresses.len() as u32) {
            Ok(socket) => {
                socket.set_read_timeout(Some(timeout)).map_err(failed)?;
                return Ok(socket);
            }
            Err(error) => last_error = error,
        }
    }
    Err(failed(last_error))
}

fn connect_to(mut address: SocketAddr, instance: Option<&str>, timeout: Duration) -> io::Result<TcpStream> {
    if let Some(instance) = instance {
        address.set_port(ask_browser(SocketAddr::new(address.ip(), BROWSER_PORT), instance)?);
    }

    let socket = TcpStream::connect_timeout(&address, timeout)?;
    socket.set_nodelay(true)?;
    // A query can be silent for hours. A firewall must not forget it, and a dead server must end it.
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE)?;
    Ok(socket)
}

fn ask_browser(browser: SocketAddr, instance: &str) -> io::Result<u16> {
    let socket = UdpSocket::bind(if browser.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect(browser)?;
    socket.set_read_timeout(Some(BROWSER_WAIT))?;

    let question = [&[BROWSER_ASKS_FOR_INSTANCE], instance.as_bytes(), &[0]].concat();
    let mut answer = [0; 2_048];
    for _ in 0..BROWSER_TRIES {
        if let Ok(length) = socket.send(&question).and_then(|_| socket.recv(&mut answer)) {
            let has_no_port = || io::Error::other(format!("TCP/IP is turned off for the instance {instance}"));
            return port_in(&answer[..length]).ok_or_else(has_no_port);
        }
    }
    Err(io::Error::other(format!(
        "SQL Server Browser (UDP port {BROWSER_PORT}) didn't respond to a lookup of the instance {instance}, so set \
         `port` instead of `instance`"
    )))
}

/// The answer has three bytes, and then names and values with a semicolon after each.
fn port_in(answer: &[u8]) -> Option<u16> {
    let text = String::from_utf8_lossy(answer.get(3..)?);
    let parts: Vec<&str> = text.split(';').collect();
    let [_, port] = parts.as_chunks().0.iter().find(|[name, _]| *name == "tcp")?;
    port.parse().ok()
}

/// The message is a table with the number, the offset and the length of each option, and then their values.
fn prelogin(wants_tls: bool) -> Vec<u8> {
    let version = [9, 0, 0, 0, 0, 0];
    let encryption = [if wants_tls { ENCRYPT_ON } else { ENCRYPT_NOT_SUPPORTED }];
    let any_instance = [0];
    let thread = [0; 4];
    let no_parallel_results = [0];
    let options: [&[u8]; 5] = [&version, &encryption, &any_instance, &thread, &no_parallel_results];

    let mut message = Vec::new();
    let mut offset = 5 * options.len() + 1;
    for (number, value) in (0..).zip(options) {
        message.extend([number, 0, offset as u8, 0, value.len() as u8]);
        offset += value.len();
    }
    message.push(OPTIONS_END);
    message.extend(options.concat());
    message
}

fn encryption_of(prelogin: &[u8]) -> Option<u8> {
    let mut table = prelogin.as_chunks::<5>().0.iter().take_while(|entry| entry[0] != OPTIONS_END);
    let entry = table.find(|entry| entry[0] == OPTION_ENCRYPTION)?;
    prelogin.get(usize::from(u16::from_be_bytes([entry[1], entry[2]]))).copied()
}

/// The handshake travels in packets of the prelogin. After it, the packets travel in TLS.
fn encrypt(mut socket: TcpStream, server: &DatabaseServer) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let refused = |error: rustls::Error| {
        let own_certificate = "; SQL Server's self-signed certificate requires `tls=unverified`";
        match Error::of_network(&error.to_string()) {
            Error::Fatal(why) => Error::Fatal(why + own_certificate),
            other => other,
        }
    };
    let config = tls::config_for_mssql(server)?;
    let name = server.host.clone().try_into().map_err(|_| Error::Fatal("`host` is not a valid hostname".to_owned()))?;
    let mut tls = ClientConnection::new(Arc::new(config), name).map_err(refused)?;

    loop {
        let mut flight = Vec::new();
        while tls.wants_write() {
            tls.write_tls(&mut flight).map_err(failed)?;
        }
        send(&mut socket, &flight).map_err(failed)?;
        if !tls.is_handshaking() {
            return Ok(StreamOwned::new(tls, socket));
        }

        let packet = next_packet(&mut socket).map_err(|error| {
            Error::Failed(format!(
                "the server aborted the TLS handshake ({error}); the server must support TLS 1.2 with ECDHE and \
                 AES-GCM. On Windows Server 2012 R2, that requires an ECDSA certificate. The self-signed \
                 certificate of SQL Server 2016 or older requires `tls=unverified`"
            ))
        })?;
        let mut records = &packet[HEADER_BYTES..];
        while !records.is_empty() && tls.read_tls(&mut records).map_err(failed)? > 0 {
            tls.process_new_packets().map_err(refused)?;
        }
    }
}

fn send(socket: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let mut parts = message.chunks(FIRST_PACKET_BYTES - HEADER_BYTES).peekable();
    while let Some(part) = parts.next() {
        let is_last = parts.peek().is_none();
        let [high, low] = ((HEADER_BYTES + part.len()) as u16).to_be_bytes();
        socket.write_all(&[&[PRELOGIN, is_last.into(), high, low, 0, 0, 0, 0], part].concat())?;
    }
    Ok(())
}

/// Returns a packet with its header.
fn next_packet(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; HEADER_BYTES];
    from.read_exact(&mut packet)?;

    let length = usize::from(u16::from_be_bytes([packet[2], packet[3]]));
    if !matches!(packet[0], REPLY | PRELOGIN) || length < HEADER_BYTES {
        return Err(not_sql_server());
    }
    packet.resize(length, 0);
    from.read_exact(&mut packet[HEADER_BYTES..])?;
    Ok(packet)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prelogin_states_its_encryption() {
        assert_eq!(encryption_of(&prelogin(true)), Some(ENCRYPT_ON));
        assert_eq!(encryption_of(&prelogin(false)), Some(ENCRYPT_NOT_SUPPORTED));
        assert_eq!(encryption_of(&prelogin(true)[..20]), None);
        assert!(next_packet(&mut &b"HTTP/1.1 400 Bad Request"[..]).is_err());
    }

    #[test]
    fn the_browser_names_the_port_of_an_instance() {
        assert_eq!(port_in(b"\x05;\x00ServerName;tcp;InstanceName;ERP;tcp;57137;;"), Some(57_137));
        assert_eq!(port_in(b"\x05\x20\x00ServerName;DB;InstanceName;ERP;np;pipe;;"), None);
    }
}
