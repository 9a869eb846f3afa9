//! A receiver that takes every webhook and message, and keeps their bodies.

use parking_lot::Mutex;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

pub(super) struct Receiver {
    pub(super) url: String,
    bodies: Arc<Mutex<Vec<Value>>>,
}

impl Receiver {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/", listener.local_addr().expect("its address"));
        let bodies = Arc::new(Mutex::new(Vec::<Value>::new()));

        let taken = Arc::clone(&bodies);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The node repeats a request that breaks off.
                drop(take_request(&stream, &taken));
            }
        });
        Self { url, bodies }
    }

    pub(super) fn bodies(&self) -> Vec<Value> {
        self.bodies.lock().clone()
    }
}

fn take_request(mut stream: &TcpStream, bodies: &Mutex<Vec<Value>>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length = head.filter_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok()).last();

    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    bodies.lock().push(serde_json::from_slice(&body)?);

    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
}
