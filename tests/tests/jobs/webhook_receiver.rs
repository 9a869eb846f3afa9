//! A server that receives webhooks and checks their signatures.

use relais_spec::webhook_signature::SigningKey;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

pub(crate) const SECRET: &str = "whsec_c2VjcmV0";

/// A received webhook.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    path: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
    /// True if it came after [`Receiver::open`].
    pub(crate) found_it_open: bool,
}

/// A webhook receiver. It refuses `/later` until it is opened, always refuses `/gone`, never answers `/never`, and asks
/// for a long pause at `/busy`. At `/picky` it refuses the word `lottery`.
pub(crate) struct Receiver {
    addr: SocketAddr,
    open: Arc<AtomicBool>,
    messages: Arc<Mutex<Vec<Message>>>,
}

impl Receiver {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let addr = listener.local_addr().expect("its address");
        let receiver = Self { addr, open: Arc::default(), messages: Arc::default() };
        let (open, messages) = (receiver.open.clone(), receiver.messages.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (open, messages) = (open.clone(), messages.clone());
                std::thread::spawn(move || serve(&stream, &open, &messages));
            }
        });
        receiver
    }

    /// Accepts `/later` from now on.
    pub(crate) fn open(&self) {
        self.open.store(true, Ordering::SeqCst);
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.addr)
    }

    pub(crate) fn job(&self, path: &str, payload: &Value) -> Value {
        let url = self.url(path);
        json!({"kind": "noop", "payload": payload, "notify": {"webhook": {"url": url, "secret": SECRET}}})
    }

    pub(crate) fn of(&self, path: &str) -> Vec<Message> {
        let messages = self.messages.lock().expect("no panic");
        messages.iter().filter(|message| message.path == path).cloned().collect()
    }
}

fn serve(stream: &TcpStream, open: &AtomicBool, messages: &Mutex<Vec<Message>>) {
    let mut reader = BufReader::new(stream);
    while let Some(message) = read(&mut reader, open) {
        let is_open = message.found_it_open;
        let path = message.path.clone();
        let is_spam = message.body.contains("lottery");
        messages.lock().expect("no panic").push(message);
        let status = match path.as_str() {
            "/never" => {
                let _ = reader.read(&mut [0]);
                return;
            }
            "/picky" if is_spam => "400 Bad Request",
            "/gone" => "410 Gone",
            "/later" if !is_open => "503 Service Unavailable",
            "/busy" => "429 Too Many Requests\r\nRetry-After: 3600",
            _ => "204 No Content",
        };
        let mut stream = stream;
        if write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").is_err() {
            return;
        }
    }
}

fn read(reader: &mut BufReader<&TcpStream>, open: &AtomicBool) -> Option<Message> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|bytes| *bytes > 0)?;
    let path = line.split(' ').nth(1)?.to_owned();
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(": ") else { break };
        headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    let mut body = vec![0; headers.get("content-length").map_or(Some(0), |bytes| bytes.parse().ok())?];
    reader.read_exact(&mut body).ok()?;
    Some(Message { path, headers, body: String::from_utf8(body).ok()?, found_it_open: open.load(Ordering::SeqCst) })
}

/// Returns the job that a webhook is about, and checks its signature, id and type.
pub(crate) fn told(message: &Message) -> String {
    let header = |name: &str| message.headers.get(name).map_or("", String::as_str);
    let (id, timestamp) = (header("webhook-id"), header("webhook-timestamp").parse().expect("seconds"));
    let key = SigningKey::of(SECRET).expect("a key");
    assert_eq!(header("webhook-signature"), key.sign(id, timestamp, &message.body));
    let body: Value = serde_json::from_str(&message.body).expect("JSON");
    let job = body["data"]["id"].as_str().expect("an id").to_owned();
    assert_eq!(id, format!("{job}_0"));
    assert_eq!(body["type"], format!("job.{}", body["data"]["state"].as_str().expect("a state")));
    assert!(!message.body.contains(SECRET), "the secret is in the message");
    job
}
