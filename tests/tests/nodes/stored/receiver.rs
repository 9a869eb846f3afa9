//! A receiver that takes every webhook and message, and records them.

use parking_lot::Mutex;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

struct Request {
    /// The request line and the headers.
    head: Vec<String>,
    body: Value,
}

pub(super) struct Receiver {
    pub(super) url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Receiver {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/", listener.local_addr().expect("its address"));
        let requests = Arc::new(Mutex::new(Vec::new()));

        let taken = Arc::clone(&requests);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The node repeats a request that breaks off.
                drop(take_request(&stream, &taken));
            }
        });
        Self { url, requests }
    }

    pub(super) fn bodies(&self) -> Vec<Value> {
        self.requests.lock().iter().map(|request| request.body.clone()).collect()
    }

    /// Returns this header's value in each request that had it.
    pub(super) fn header_values(&self, name: &str) -> Vec<String> {
        self.requests.lock().iter().filter_map(|request| header(&request.head, name)).map(str::to_owned).collect()
    }
}

fn header<'a>(head: &'a [String], name: &str) -> Option<&'a str> {
    let mut headers = head.iter().filter_map(|line| line.split_once(": "));
    headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn take_request(mut stream: &TcpStream, requests: &Mutex<Vec<Request>>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = header(&head, "content-length").and_then(|length| length.parse().ok());

    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    requests.lock().push(Request { head, body: serde_json::from_slice(&body)? });

    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
}
