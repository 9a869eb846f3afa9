//! Starts real servers on loopback. All tests share those for S3 and Azure.

pub(crate) mod databases;

use crate::run::{Copy, End, Folder, MIB, Process, THEN, wait_until};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::HttpRequestBody;
use serde_json::json;
use std::fs::File;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

pub(crate) const KEY: &str = "a2V5LW9mLXRoZS10ZXN0cw==";

pub(crate) struct Server {
    pub(crate) end: End,
    pub(crate) port: u16,
    process: Process,
    home: Folder,
}

pub(crate) fn program(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join(name)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("{name} is not on PATH; worker/copy/tests/install-servers installs it"))
}

pub(crate) fn free_port() -> u16 {
    relais_test_support::ports::free_address().port()
}

impl Server {
    /// Starts a server that ends, and removes its files, when this process closes its standard input.
    fn start(program: PathBuf, arguments: &str, home: Folder, port: u16, end: End) -> Self {
        let script = r#"exec 3<&0; "$@" & server=$!
            (read -r _ <&3; kill -9 $server; sleep 1; rm -rf "$SERVER_FILES") & wait $server"#;
        let log = File::create(home.join("log")).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", script, "sh"]).arg(program).args(arguments.split_whitespace()).current_dir(&*home);
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", &*home)
            .env("SERVER_FILES", &*home);
        command.env("TMPDIR", &*home).env("AZURITE_ACCOUNTS", format!("tests:{KEY}"));
        let process = Process::spawn(command.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log));
        let mut server = Self { end, port, process, home };
        server.until(|_| TcpStream::connect(("127.0.0.1", port)).is_ok());
        server
    }

    fn until(&mut self, is_ready: impl Fn(&Self) -> bool) {
        wait_until("the server is ready", || {
            assert!(self.process.runs(), "the server has ended: {}", self.home.read("log"));
            std::thread::sleep(Duration::from_millis(100));
            is_ready(self)
        });
    }

    /// Sends a signed request without a body to S3 or Azure.
    pub(crate) fn request(&self, method: &str, path: &str) -> Option<(u16, String)> {
        let url = format!("{}/{path}", self.end.connection["endpoint"].as_str().unwrap());
        let mut request = http::Request::builder().method(method).uri(url).body(HttpRequestBody::empty()).unwrap();
        if self.end.kind() == "s3" {
            let key = AwsCredential { key_id: "tests".into(), secret_key: KEY.into(), token: None };
            AwsAuthorizer::new(&key, "s3", "us-east-1").try_authorize(&mut request, None).unwrap();
        } else {
            let key = AzureCredential::AccessKey(AzureAccessKey::try_new(KEY).unwrap());
            AzureAuthorizer::new(&key, "tests").try_authorize(&mut request).unwrap();
        }
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
            let answer = client.execute(request.map(|_| "").try_into().unwrap()).await.ok()?;
            Some((answer.status().as_u16(), answer.text().await.ok()?))
        })
    }

    /// Counts the unfinished uploads of S3.
    pub(crate) fn uploads(&self, prefix: &str) -> usize {
        let (status, list) = self.request("GET", &format!("data?uploads=&prefix={prefix}")).unwrap();
        assert_eq!(status, 200);
        list.matches("<Upload>").count()
    }

    /// Returns the connection through another port.
    pub(crate) fn via(&self, port: u16) -> End {
        match self.end.connection["endpoint"].as_str() {
            Some(url) => self.end.with("endpoint", url.replace(&self.port.to_string(), &port.to_string())),
            None => self.end.with("port", port),
        }
    }
}

pub(crate) fn s3() -> &'static Server {
    static SERVER: OnceLock<Server> = OnceLock::new();
    let weed = program("weed");
    SERVER.get_or_init(|| {
        let (home, port) = (Folder::new(), free_port());
        let user = json!({"name": "tests", "credentials": [{"accessKey": "tests", "secretKey": KEY}], "actions": ["Admin"]});
        home.write("s3.json", &json!({"identities": [user]}).to_string(), THEN);
        let mut arguments = format!(
            "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none -volume.max=100 \
             -volume.minFreeSpace=0 -filer.localSocket=filer.sock -s3 -s3.config=s3.json -s3.localSocket=s3.sock \
             -s3.port={port} -s3.port.iceberg=0 -s3.port.grpc={}",
            free_port()
        );
        for part in ["master", "volume", "filer"] {
            arguments += &format!(" -{part}.port={} -{part}.port.grpc={}", free_port(), free_port());
        }
        let connection = json!({"type": "s3", "endpoint": format!("http://127.0.0.1:{port}"), "bucket": "data", "access_key_id": "tests"});
        let mut server = Server::start(weed, &arguments, home, port, End::new(connection).secret("secret_access_key", KEY));
        server.until(|server| matches!(server.request("PUT", "data"), Some((200 | 409, _))));
        // It takes a first file at once, but fails some of the next ones until it has made more volumes.
        let trial = Folder::new();
        trial.small_files(40);
        trial.large_file(9 * MIB, 0);
        server.until(|server| Copy::new(&trial.end(), &server.end.at("ready")).run().code != Some(1));
        server
    })
}

pub(crate) fn azure() -> &'static Server {
    static SERVER: OnceLock<Server> = OnceLock::new();
    let azurite = program("azurite-blob");
    SERVER.get_or_init(|| {
        let port = free_port();
        let arguments = format!("--blobHost 127.0.0.1 --blobPort {port} --silent --disableTelemetry --location .");
        let connection = json!({"type": "azure", "endpoint": format!("http://127.0.0.1:{port}/tests"), "account": "tests", "container": "data"});
        let mut server = Server::start(azurite, &arguments, Folder::new(), port, End::new(connection).secret("access_key", KEY));
        server.until(|server| matches!(server.request("PUT", "data?restype=container"), Some((201 | 409, _))));
        server
    })
}

/// Makes the keys `host` and `user`.
pub(crate) fn ssh_keys() -> Folder {
    let (keygen, home) = (program("ssh-keygen"), Folder::new());
    for name in ["host", "user"] {
        let made = Command::new(&keygen).args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(home.join(name)).status();
        assert!(made.unwrap().success());
    }
    home
}

/// Serves a folder with OpenSSH.
pub(crate) fn sftp(root: &Folder) -> Server {
    sftp_with(root, "Subsystem sftp internal-sftp")
}

/// The same with these lines of configuration, which name the subsystem.
pub(crate) fn sftp_with(root: &Folder, lines: &str) -> Server {
    let (sshd, home, port) = (program("sshd"), ssh_keys(), free_port());
    let path = home.display();
    let config = format!(
        "ListenAddress 127.0.0.1:{port}\nHostKey {path}/host\nAuthorizedKeysFile {path}/user.pub\nStrictModes no\n\
         PidFile none\nPasswordAuthentication no\nKbdInteractiveAuthentication no\n{lines}\n"
    );
    home.write("config", &config, THEN);
    let arguments = format!("-D -e -f {path}/config");
    let trial = Command::new(&sshd).arg("-t").args(arguments.split(' ')).output().unwrap();
    assert!(trial.status.success(), "sshd can't run here: {}", String::from_utf8_lossy(&trial.stderr));
    let user = String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout).unwrap();
    let connection = json!({"type": "sftp", "host": "127.0.0.1", "port": port, "user": user.trim(), "path": &**root, "host_key": home.read("host.pub")});
    let end = End::new(connection).secret("private_key", &home.read("user"));
    Server::start(sshd, &arguments, home, port, end)
}

/// Serves a folder with rclone's SFTP server, which wants a password and ignores case.
pub(crate) fn sftp_without_case(root: &Folder) -> Server {
    let (rclone, home, port) = (program("rclone"), ssh_keys(), free_port());
    let arguments = format!(
        "serve sftp {} --addr 127.0.0.1:{port} --user me --pass {KEY} --key host --vfs-case-insensitive",
        root.display()
    );
    let connection =
        json!({"type": "sftp", "host": "127.0.0.1", "port": port, "user": "me", "host_key": home.read("host.pub")});
    Server::start(rclone, &arguments, home, port, End::new(connection).secret("password", KEY))
}

/// Serves a folder with rclone. It caches listings, so it does not see later changes.
pub(crate) fn http(root: &Folder) -> Server {
    let (rclone, port) = (program("rclone"), free_port());
    let arguments = format!("serve http {} --addr 127.0.0.1:{port} --user me --pass {KEY}", root.display());
    let connection = json!({"type": "http", "endpoint": format!("http://127.0.0.1:{port}"), "user": "me"});
    Server::start(rclone, &arguments, Folder::new(), port, End::new(connection).secret("password", KEY))
}

/// Serves a folder with Python's web server, which can't send ranges.
pub(crate) fn http_without_ranges(root: &Folder) -> Server {
    let (python, port) = (program("python3"), free_port());
    let arguments = format!("-m http.server --bind 127.0.0.1 --directory {} {port}", root.display());
    let connection = json!({"type": "http", "endpoint": format!("http://127.0.0.1:{port}")});
    Server::start(python, &arguments, Folder::new(), port, End::new(connection))
}

/// Hands `test` one end on each server that can be written.
pub(crate) fn with_servers(test: impl FnOnce(&[End])) {
    let remote = Folder::new();
    let sftp = sftp(&remote);
    test(&[s3(), azure(), &sftp].map(|server| server.end.clone()));
}

/// Hands `test` one end of each type that can be written.
pub(crate) fn with_stores(test: impl FnOnce(&[End])) {
    let local = Folder::new();
    with_servers(|servers| test(&[&[local.end()], servers].concat()));
}

/// Makes two tests of a function that takes ends: one with a folder, and one with the servers.
macro_rules! on_every_store {
    ($test:ident) => {
        mod $test {
            #[test]
            fn on_a_folder() {
                let folder = crate::run::Folder::new();
                super::$test(&[folder.end()]);
            }

            #[test]
            #[ignore = "needs S3, Azure and SFTP servers"]
            fn on_servers() {
                crate::servers::with_servers(super::$test);
            }
        }
    };
}
pub(crate) use on_every_store;
