//! What runs a job: redirects and certificates of `http` jobs, commands that can't run, strings that are too long, and
//! processes that a command leaves running. The tests share a cluster, and servers in the test's process.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use relais_tests::cluster::{Cluster, Options};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};

/// A request as a server saw it: the first line, and the rest in lower case.
type Request = (String, String);

/// A cluster of one node, and a server that redirects `/STATUS` to `/there`, and answers everything else.
struct Shared {
    cluster: Cluster,
    plain: SocketAddr,
    /// The same with HTTPS. The node trusts the certificate authority.
    trusted: SocketAddr,
    /// The same with another certificate authority of the same name.
    unknown: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
    folder: tempfile::TempDir,
}

/// Returns what the tests share. The last one that runs ends it.
fn shared() -> Arc<Shared> {
    static SHARED: Mutex<Weak<Shared>> = Mutex::new(Weak::new());
    let mut current = SHARED.lock().expect("no test fails while it starts");
    if let Some(shared) = current.upgrade() {
        return shared;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let requests = Arc::default();
    let (authority, trusted) = secure();
    let store = folder.path().join("authorities.pem");
    std::fs::write(&store, authority).expect("a file");
    let env = vec![(0, "SSL_CERT_FILE", store.display().to_string())];
    let shared = Arc::new(Shared {
        plain: serve(None, &requests),
        trusted: serve(Some(trusted), &requests),
        unknown: serve(Some(secure().1), &requests),
        cluster: Cluster::start(1, Options { env, ..Options::default() }),
        requests,
        folder,
    });
    *current = Arc::downgrade(&shared);
    shared
}

/// Makes a certificate authority and a server for `localhost`. Returns the authority's certificate as PEM text.
fn secure() -> (String, Arc<ServerConfig>) {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut params = CertificateParams::new(Vec::new()).expect("valid names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let authority = params.self_signed(&key).expect("a certificate").pem();
    let own_key = KeyPair::generate().expect("a key");
    let own = CertificateParams::new(vec!["localhost".to_owned()]).expect("a valid name");
    let own = own.signed_by(&own_key, &Issuer::new(params, key)).expect("a certificate");
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().expect("versions");
    let key = own_key.serialize_der().try_into().expect("a key");
    let config = config.with_no_client_auth().with_single_cert(vec![own.der().clone()], key).expect("a valid pair");
    (authority, Arc::new(config))
}

fn serve(secure: Option<Arc<ServerConfig>>, requests: &Arc<Mutex<Vec<Request>>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let addr = listener.local_addr().expect("its address");
    let requests = requests.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let answered = match &secure {
                None => answer(stream, &requests),
                Some(config) => {
                    let connection = ServerConnection::new(config.clone()).expect("a valid configuration");
                    answer(StreamOwned::new(connection, stream), &requests)
                }
            };
            // A client that does not trust the server breaks off.
            drop(answered);
        }
    });
    addr
}

fn answer(stream: impl Read + Write, requests: &Mutex<Vec<Request>>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let (mut first, mut rest, mut length) = (String::new(), String::new(), 0);
    reader.read_line(&mut first)?;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let line = line.to_ascii_lowercase();
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.trim().parse().unwrap_or(0);
        }
        if line.trim().is_empty() {
            break;
        }
        rest.push_str(&line);
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    rest.push_str(&String::from_utf8_lossy(&body));
    let path = first.split(' ').nth(1).unwrap_or_default().to_owned();
    requests.lock().expect("no panic").push((first.trim_end().to_owned(), rest));
    let status =
        path.trim_start_matches('/').split('/').next().and_then(|text| text.parse::<u16>().ok()).unwrap_or(200);
    let location = if path.ends_with("/loop") { path } else { "/there".to_owned() };
    let head = format!("HTTP/1.1 {status} x\r\nLocation: {location}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    reader.get_mut().write_all(head.as_bytes())?;
    reader.get_mut().flush()
}

impl Shared {
    /// Runs a job and returns it.
    fn run(&self, kind: &str, payload: Value) -> Value {
        let id = self.cluster.nodes[0].submit(&json!({"kind": kind, "payload": payload}));
        self.cluster.await_row(&id, "over", |row| matches!(row["state"].as_str(), Some("succeeded" | "failed")))
    }

    fn http(&self, method: &str, path: &str) -> Value {
        self.run("http", json!({"method": method, "url": format!("http://{}{path}", self.plain), "body": "order=42"}))
    }

    /// Returns the requests since the last call.
    fn seen(&self) -> Vec<Request> {
        std::mem::take(&mut *self.requests.lock().expect("no panic"))
    }

    /// Returns the error of a command that fails.
    fn failure(&self, command: &[&str]) -> String {
        let job = self.run("exec", json!({"command": command}));
        assert_eq!(job["state"], "failed", "{job}");
        job["error"]["message"].as_str().unwrap_or_default().to_owned()
    }

    fn script(&self, name: &str, content: &str, mode: u32) -> String {
        let path = self.folder.path().join(name);
        // Another process writes the program. One that this process has open for writing may be inherited by the child of another
        // test, and can't run then.
        let mut write = std::process::Command::new("sh");
        write.args(["-c", r#"printf %s "$1" >"$0" && chmod $2 "$0""#]).arg(&path).args([content, &format!("{mode:o}")]);
        assert!(write.status().expect("a shell").success());
        path.display().to_string()
    }
}

fn assert_error(job: &Value, parts: &[&str]) {
    let message = job["error"]["message"].as_str().unwrap_or_default();
    assert!(job["state"] == "failed" && parts.iter().all(|part| message.contains(part)), "{parts:?}: {job}");
}

/// Certificates are checked here, too, because both tests read the requests of the servers.
#[test]
fn http_jobs_keep_their_request_and_trust_the_machines_authorities() {
    let shared = shared();
    shared.seen();
    assert_error(&shared.http("POST", "/302"), &["302", "/there", "use it as `url`"]);
    assert_eq!(shared.seen().len(), 1);
    assert_eq!(shared.http("POST", "/307")["state"], "succeeded");
    let seen = shared.seen();
    assert!(seen[1].0.starts_with("POST /there") && seen[1].1.ends_with("order=42"), "{seen:?}");
    assert_error(&shared.http("GET", "/302/loop"), &["in a loop"]);

    let get = |addr: SocketAddr| shared.run("http", json!({"url": format!("https://localhost:{}/", addr.port())}));
    assert_eq!(get(shared.trusted)["state"], "succeeded");
    assert_error(&get(shared.unknown), &["invalid peer certificate", "update-ca-certificates", "SSL_CERT_FILE"]);
}

#[test]
fn a_string_that_linux_does_not_take_is_refused_at_submit() {
    let shared = shared();
    let long = "x".repeat(200_000);
    for (spec, pointer) in [
        (json!({"payload": {"command": ["echo", long]}}), "/payload/command/1"),
        (json!({"payload": {"command": ["true"], "env": {"A": long}}}), "/payload/env/A"),
        (json!({"payload": {"command": ["true"]}, "array": {"inputs": ["a", long]}}), "/array/inputs/1"),
    ] {
        let mut spec = spec;
        spec["kind"] = json!("exec");
        let answer = shared.cluster.nodes[0].ask("POST", "/v1/jobs", &spec.to_string()).expect("an answer");
        let errors = answer.json()["errors"].clone();
        assert_eq!((answer.status / 100, &errors[0]["pointer"]), (4, &json!(pointer)), "{errors}");
        assert!(errors[0]["detail"].as_str().is_some_and(|text| text.contains("too long")), "{errors}");
    }
}

#[test]
fn a_command_that_cannot_run_says_why() {
    let shared = shared();
    let windows = shared.script("windows.sh", "#!/bin/bash\r\necho hello\r\n", 0o755);
    let plain = shared.script("plain.sh", "#!/bin/sh\n", 0o644);
    for (command, expected) in [
        (vec![windows.as_str()], r"Windows line endings, so its `#!` line specifies `/bin/bash\r`"),
        (vec![plain.as_str()], "chmod +x"),
        (vec!["./report.sh"], "relais submit --file FILE"),
        (vec!["sh", "report.sh"], "the script `report.sh` does not exist"),
    ] {
        let message = shared.failure(&command);
        assert!(message.contains(expected), "{command:?}: {message}");
    }
}

#[test]
fn processes_left_running_are_named_or_kept() {
    let shared = shared();
    let pid_file = shared.folder.path().join("pid");
    let started = "until head -c 5 /proc/$!/cmdline | grep -q sleep; do sleep 0.01; done";
    let script = format!("nohup sleep 1004 > /dev/null 2>&1 & {started}; echo $! > {}", pid_file.display());
    let run = |background: &str| {
        let job = shared.run("exec", json!({"command": ["sh", "-c", script], "background": background}));
        assert_eq!(job["state"], "succeeded", "{job}");
        let pid = std::fs::read_to_string(&pid_file).expect("a process id").trim().to_owned();
        (job["attempts"][0]["output_tail"].to_string(), pid)
    };
    let (output, pid) = run("kill");
    assert!(
        output.contains(&format!("killed 1 process that the command left running: sleep 1004 (pid {pid})")),
        "{output}"
    );
    assert!(!Path::new("/proc").join(&pid).exists());
    let (output, pid) = run("keep");
    assert!(!output.contains("killed") && Path::new("/proc").join(&pid).exists(), "{output}");
    kill(Pid::from_raw(pid.parse().expect("a process id")), Signal::SIGTERM).expect("it still runs");
}
