//! Stores that fail, stall and damage data.

use crate::proxy::{Request, answer, web_server};
use crate::run::{Copy, Folder, MIB};
use crate::servers::{self, Server};
use parking_lot::Mutex;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Status(&'static str),
    Reset,
    /// The store does the work, but its answer is lost.
    Lost,
    Slow,
    Truncated,
    DamagedRequest,
    DamagedAnswer,
}

impl Fault {
    fn inject(self, mut request: Request, mut client: &TcpStream, port: u16) -> io::Result<Vec<u8>> {
        match self {
            Self::Status(head) => return answer(head, ""),
            Self::Reset => {
                rustix::net::sockopt::set_socket_linger(client, Some(Duration::ZERO))?;
                return Ok(Vec::new());
            }
            Self::DamagedRequest => request.body[0] ^= 1,
            _ => {}
        }
        let mut answer = request.forward(port)?;
        match self {
            Self::Lost => answer.clear(),
            Self::Truncated => answer.truncate(answer.len() - 20),
            Self::DamagedAnswer => *answer.last_mut().unwrap() ^= 1,
            Self::Slow => {
                let rest = answer.split_off(answer.len() / 2);
                client.write_all(&answer)?;
                std::thread::sleep(Duration::from_millis(500));
                return Ok(rest);
            }
            _ => {}
        }
        Ok(answer)
    }
}

/// `[list, begin, part, finish]` are the method and a piece of the URL for these requests.
fn twenty_faults(server: &Server, [list, begin, part, finish]: [(&'static str, &'static str); 4]) {
    use Fault::{DamagedAnswer, DamagedRequest, Lost, Reset, Slow, Status, Truncated};
    let (error, busy) = (Status("500 Error"), Status("503 Busy\r\nretry-after: 1"));
    let (put, get, range) = (("PUT", "/faults/d"), ("GET", "/faults/d"), ("GET", "/large "));
    let faults = [
        (list, vec![error, Truncated]),
        (begin, vec![Lost]),
        (put, vec![busy, Reset, Lost, DamagedRequest]),
        (part, vec![error, Reset, Lost, DamagedRequest]),
        (finish, vec![error, Lost]),
        (get, vec![Status("429 Slow Down"), Truncated, DamagedAnswer]),
        (range, vec![busy, Reset, Truncated, Slow]),
    ];
    let faults = Arc::new(Mutex::new(faults));
    let (left, port) = (faults.clone(), server.port);
    let proxy = web_server(move |request, client| {
        let line = request.head.lines().next().unwrap();
        let fault = left.lock().iter_mut().find_map(|((method, url), faults)| {
            (line.starts_with(*method) && line.contains(*url) && !faults.is_empty()).then(|| faults.remove(0))
        });
        match fault {
            Some(fault) => fault.inject(request, client, port),
            None => request.forward(port),
        }
    });
    let (source, end) = (Folder::new(), server.via(proxy).at("faults/"));
    source.small_files(5);
    source.large_file(9 * MIB, 0);
    Copy::new(&source.end(), &end).run().ok();
    end.fetch().assert_equals(&source);
    assert!(faults.lock().iter().all(|(_, left)| left.is_empty()), "{faults:?}");
}

#[test]
#[ignore = "needs an S3 server"]
fn twenty_faults_of_s3_do_no_harm() {
    twenty_faults(
        servers::s3(),
        [("GET", "list-type"), ("POST", "uploads"), ("PUT", "partNumber"), ("POST", "uploadId")],
    );
    assert_eq!(servers::s3().uploads("faults"), 0);
}

#[test]
#[ignore = "needs an Azure server"]
fn twenty_faults_of_azure_do_no_harm() {
    twenty_faults(
        servers::azure(),
        [("GET", "comp=list"), ("GET", "blocklist"), ("PUT", "blockid"), ("PUT", "blocklist")],
    );
}

#[test]
fn a_silent_server_is_asked_again_and_a_busy_one_gets_its_time() {
    let requests = Mutex::new(0);
    let port = web_server(move |_, mut client| {
        *requests.lock() += 1;
        let number = *requests.lock();
        match number {
            1 => client.read(&mut [0]).map(|_| Vec::new()),
            2 => answer("503 Busy\r\nretry-after: 2", ""),
            _ => answer("200 OK", "text"),
        }
    });
    let connection =
        serde_json::json!({"type": "http", "endpoint": format!("http://127.0.0.1:{port}"), "timeout": "2s"});
    let (target, began) = (Folder::new(), Instant::now());
    Copy::new(&crate::run::End::new(connection).at("a"), &target.end()).run().ok();
    assert!(target.read("a") == "text" && began.elapsed() >= Duration::from_secs(4));
}
