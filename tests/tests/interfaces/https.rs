//! HTTPS and plain HTTP on one port, as curl and the command line see them, and the contexts of `relais login`.
//!
//! A request to one of this machine's own addresses other than loopback counts as one from another machine.

use crate::interfaces::certificates::{Authority, own_addresses};
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, NodeLocation, Options, free_address, program};
use std::fs;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(30);

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Requests a URL with curl. Returns the status and the body; the status is 0 if there was no answer.
fn curl(authority: Option<&Path>, url: &str) -> (u16, String) {
    let mut command = Command::new("curl");
    command.args(["-sS", "--max-time", "20", "--noproxy", "*", "-w", "\n%{http_code}", url]);
    if let Some(authority) = authority {
        command.arg("--cacert").arg(authority);
    }
    let output = command.output().expect("curl is installed");
    let answer = text(&output.stdout);
    let (body, status) = answer.rsplit_once('\n').expect("a status");
    (status.parse().expect("a number"), format!("{body}{}", text(&output.stderr)))
}

/// A user with a home of its own.
struct User {
    home: PathBuf,
}

impl User {
    fn of(cluster: &Cluster) -> Self {
        Self { home: cluster.folder().join("home") }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(program::program());
        command.args(args).env("HOME", &self.home).env("NO_COLOR", "1").stdin(Stdio::null());
        for name in ["XDG_CONFIG_HOME", "RELAIS_ADDR", "RELAIS_TOKEN", "SSL_CERT_FILE", "SSL_CERT_DIR"] {
            command.env_remove(name);
        }
        command
    }

    fn relais(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("the binary runs")
    }

    /// Runs a command that succeeds, and returns its output.
    fn prints(&self, args: &[&str]) -> String {
        let output = self.relais(args);
        assert!(output.status.success(), "{args:?}: {output:?}");
        text(&output.stdout)
    }

    /// Runs a command that reads `input`.
    fn types(&self, args: &[&str], input: &str) -> Output {
        let (stdin, mut pipe) = std::io::pipe().expect("a pipe");
        // The input is written before the start, because a command that fails may end without reading it.
        pipe.write_all(input.as_bytes()).expect("a pipe with space");
        drop(pipe);
        self.command(args).stdin(stdin).output().expect("the binary runs")
    }
}

/// Returns a cluster of one node that serves all addresses, and the host and port that another machine would use.
fn beyond_loopback() -> (Cluster, String) {
    let own = *own_addresses().first().expect("give this machine an IPv4 address besides loopback");
    let mut http = free_address();
    http.set_ip(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let place = NodeLocation { http, quic: free_address(), under: Vec::new() };
    let cluster = Cluster::start(1, Options { places: vec![place], ..Options::default() });
    (cluster, format!("{own}:{}", http.port()))
}

#[test]
#[ignore = "needs an address besides loopback"]
fn one_port_serves_https_and_plain_http() {
    let (cluster, far) = beyond_loopback();
    let user = User::of(&cluster);
    let near = format!("127.0.0.1:{}", cluster.nodes[0].http.port());
    let (https, http) = (format!("https://{far}/v1/cluster"), format!("http://{far}/v1/cluster"));
    let authority = cluster.folder().join("printed.pem");
    fs::write(&authority, user.prints(&["cluster", "ca", "--addr", &near])).expect("a file");
    assert_eq!(curl(Some(&authority), &https).0, 200);
    assert!(curl(None, &https).1.contains("certificate"), "only the cluster's authority has signed it");

    assert!(!cluster.nodes[0].log().contains("unencrypted"));
    let (status, body) = curl(None, &http);
    let warning = format!("is receiving unencrypted requests from {}", own_addresses()[0]);
    assert!(status == 200 && body.contains(&warning), "{status}: {body}");
    let is_logged = || cluster.nodes[0].log().contains("another machine is sending unencrypted requests");
    until("a line in the log", LIMIT, || is_logged().then_some(()));
    assert!(user.prints(&["doctor", "--addr", &near]).contains("unencrypted"));

    user.prints(&["cluster", "set", "plain_http=refuse", "--addr", &near]);
    let (status, body) = curl(None, &http);
    assert!(status == 426 && body.contains(&format!("Use https://{far}")), "{status}: {body}");
    let refused = user.relais(&["jobs", "--addr", &far]);
    assert!(text(&refused.stderr).contains(&format!("`relais login {far}`")), "{refused:?}");
    assert_eq!(curl(Some(&authority), &https).0, 200);
    assert_eq!(curl(None, &format!("http://{near}/v1/cluster")).0, 200, "this machine may go on");
}

#[test]
fn an_own_certificate_is_read_again_when_it_changes() {
    let folder = tempfile::tempdir().expect("a folder");
    let [certificate, key, authority] = ["cert.pem", "key.pem", "ca.pem"].map(|name| folder.path().join(name));
    let given = format!("{},{}", certificate.display(), key.display());
    let (first, second) = (Authority::new(), Authority::new());
    let put = |new: &Authority| {
        new.sign(&certificate, &key);
        fs::write(&authority, &new.pem).expect("a file");
    };
    put(&first);
    let cluster = Cluster::start(1, Options { env: vec![(0, "RELAIS_HTTP_TLS", given.clone())], ..Options::default() });
    let url = format!("https://{}/livez", cluster.nodes[0].http);
    assert_eq!(curl(Some(&authority), &url), (200, "ok\n".to_owned()));
    fs::write(&key, "damaged").expect("a file");
    until("a line in the log", LIMIT, || {
        assert_eq!(curl(Some(&authority), &url).0, 200, "the last certificate stays");
        cluster.nodes[0].log().contains("HTTPS continues to use the previous certificate").then_some(())
    });
    put(&second);
    until("the new certificate", LIMIT, || (curl(Some(&authority), &url).0 == 200).then_some(()));

    // A node does not start with files that don't belong together, and leaves nothing behind.
    first.sign(&folder.path().join("other.pem"), &key);
    let data = folder.path().join("data");
    let mut start = User::of(&cluster).command(&["start", "--http", "127.0.0.1:0", "--listen", "127.0.0.1:0"]);
    let output = start.args(["--http-tls", &given, "--data-dir"]).arg(&data).output().expect("the binary runs");
    assert!(!output.status.success() && text(&output.stderr).contains("the key must match"), "{output:?}");
    assert!(!data.exists());
}

#[test]
fn login_stores_address_token_and_authority() {
    let cluster = Cluster::start(1, Options::default());
    let ca = cluster.nodes[0].data_dir.join("identity/ca.pem").display().to_string();
    let (user, address) = (User::of(&cluster), cluster.nodes[0].http.to_string());
    let token = user.prints(&["token", "create", "--role", "submit", "--addr", &address, "-o", "quiet"]);
    let fingerprint = user.prints(&["cluster", "ca", "--addr", &address, "-o", "quiet"]);
    let trusted = ["--ca-fingerprint", fingerprint.trim()];

    let unknown = user.types(&["login", &address], &token);
    assert!(text(&unknown.stderr).contains(&trusted.join(" ")), "{unknown:?}");
    let wrong = user.types(&["login", &address, "--ca-fingerprint", &"AB:".repeat(32)], &token);
    assert!(text(&wrong.stderr).contains("doesn't match --ca-fingerprint"), "{wrong:?}");
    let denied = user.types(&[&["login", &address], &trusted[..]].concat(), "rlt_wrong\n");
    assert_eq!(denied.status.code(), Some(77), "{denied:?}");
    assert_eq!(user.prints(&["context", "ls", "-o", "quiet"]), "", "nothing was stored");

    let done = user.types(&[&["--context", "prod", "login", &address], &trusted[..]].concat(), &token);
    assert!(done.status.success(), "{done:?}");
    let done = user.types(&["login", &address, "--context", "other", "--ca", &ca], &token);
    assert!(done.status.success(), "{done:?}");
    let file = user.home.join(".config/relais/contexts.json");
    assert_eq!(fs::metadata(&file).expect("a file").permissions().mode() & 0o777, 0o600);
    assert_eq!(user.prints(&["context", "ls", "-o", "quiet"]), "other\nprod\n");
    user.prints(&["context", "use", "prod"]);
    user.prints(&["context", "rm", "other"]);
    user.prints(&["submit", "--wait", "--", "true"]);
    let doctor = text(&user.relais(&["doctor"]).stdout);
    assert!(doctor.contains(&format!("https://{address}")) && !doctor.contains("isn't responding"), "{doctor}");

    // Flags come before variables, and variables before the context in use. No other server gets its token.
    let nobody = free_address().to_string();
    for (args, addr, code) in [
        (&["nodes"][..], nobody.as_str(), 69),
        (&["nodes"], &address, 77),
        (&["--context", "prod", "nodes"], &nobody, 0),
        (&["nodes", "--context", "prod", "--addr", &nobody], &address, 69),
        (&["--context", "other", "nodes"], &address, 2),
    ] {
        let output = user.command(args).env("RELAIS_ADDR", addr).output().expect("the binary runs");
        assert_eq!(output.status.code(), Some(code), "{args:?} with RELAIS_ADDR={addr}: {output:?}");
    }
}

#[test]
fn login_explains_that_a_server_has_no_https() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = server.local_addr().expect("its address").to_string();
    std::thread::spawn(move || {
        for mut client in server.incoming().flatten() {
            // The client breaks off.
            drop(client.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n"));
        }
    });
    let home = tempfile::tempdir().expect("a folder");
    let output = User { home: home.path().to_owned() }.relais(&["login", &address]);
    assert!(text(&output.stderr).contains(&format!("http://{address}")), "{output:?}");
}
