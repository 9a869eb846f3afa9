//! Five machines: three voters, a worker whose firewall leads only to squid, and one machine with squid and nginx.

use crate::nodes::crossing::database::Database;
use relais_tests::cluster::program::program;
use relais_tests::cluster::wait::look_for;
use relais_tests::cluster::{Node, NodeLocation};
use relais_tests::network_namespaces::Namespaces;
use std::fs::{self, File, Permissions};
use std::net::{IpAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command};
use std::time::Duration;
use tempfile::TempDir;

pub(super) const WORKER: usize = 3;
const EDGE: usize = 4;
const MANUAL: &str = include_str!("../../../../docs/operations/networks.md");
const START_LIMIT: Duration = Duration::from_secs(60);

/// The user `relais` with the password `p@ss`.
const PASSWORDS: &str = "relais:$1$tests$l6y6NUkSyWw475vzp1KXV1\n";
const SQUID: &str = "
http_port 3128
auth_param basic program /usr/lib/squid/basic_ncsa_auth FOLDER/passwords
acl staff proxy_auth REQUIRED
http_access allow CONNECT staff
http_access deny all
visible_hostname proxy.test
dns_nameservers 127.0.0.1
pinger_enable off
pid_filename none
access_log none
cache_log /dev/null
max_filedescriptors 1024
";

pub(super) struct Company {
    /// nginx, and then squid.
    servers: Vec<Child>,
    namespaces: Namespaces,
    folder: TempDir,
}

impl Company {
    pub(super) fn start() -> Self {
        let namespaces = Namespaces::lay(5).expect("network namespaces");
        let mut company = Self { servers: Vec::new(), namespaces, folder: tempfile::tempdir().expect("a folder") };
        // squid reads the passwords as its own user.
        fs::set_permissions(company.folder.path(), Permissions::from_mode(0o755)).expect("the folder's mode");

        let firewall = format!(
            "table ip company {{ chain out {{ type filter hook output priority 0; policy drop; oifname lo accept; \
             tcp sport 7700 accept; ip daddr {} tcp dport 3128 accept; }}; }}\n",
            company.address(EDGE)
        );
        company.namespaces.run(WORKER, "nft -f -", &firewall).expect("the firewall");

        company.start_nginx();
        company.start_squid();
        company
    }

    pub(super) fn places(&self) -> Vec<NodeLocation> {
        let mut places = self.namespaces.places();
        for (number, place) in places.iter_mut().enumerate() {
            place.under = self.namespaces.enter(number).into();
        }
        places
    }

    pub(super) fn url(&self) -> String {
        format!("https://{}", self.address(EDGE))
    }

    pub(super) fn proxy(&self, password: &str) -> (String, String) {
        ("HTTPS_PROXY".to_owned(), format!("http://relais:{password}@{}:3128", self.address(EDGE)))
    }

    pub(super) fn authority(&self) -> (String, String) {
        ("SSL_CERT_FILE".to_owned(), self.path("relais.pem"))
    }

    pub(super) fn start_database(&self) -> Database {
        Database::start_under(self.namespaces.enter(WORKER).into())
    }

    pub(super) fn restart_proxy(&mut self) {
        stop(self.servers.pop().expect("squid runs"));
        self.start_squid();
    }

    /// The worker's machine needs the proxy. A voter's machine does without one that refuses it.
    pub(super) fn assert_command_line_passes(&self, node: &Node) {
        for (machine, password, passes) in [(WORKER, "p%40ss", true), (WORKER, "wrong", false), (1, "wrong", true)] {
            let mut command = self.command(machine);
            command.arg(program()).args(["nodes", "--addr", &format!("https://{}", node.http), "--ca"]);
            command.arg(node.data_dir.join("identity/ca.pem")).envs([self.proxy(password)]).env("NO_PROXY", "");

            let output = command.output().expect("relais can be run");
            assert_eq!(output.status.success(), passes, "{}", String::from_utf8_lossy(&output.stderr));
        }
    }

    fn start_nginx(&mut self) {
        let own = rcgen::generate_simple_self_signed([self.address(EDGE).to_string()]).expect("a certificate");
        self.write("relais.pem", &own.cert.pem());
        self.write("relais-key.pem", &own.signing_key.serialize_pem());

        let block = MANUAL.split("```").find_map(|block| block.strip_prefix("nginx")).expect("the manual's nginx");
        let mut site = block.replace("/etc/nginx/", &self.path(""));
        for voter in 0..3 {
            site = site.replace(&format!("10.0.0.{}", voter + 1), &self.address(voter).to_string());
        }

        let pid = self.path("nginx.pid");
        let config =
            format!("daemon off; master_process off; pid {pid}; events {{}} http {{ access_log off; {site} }}");
        self.serve(&["nginx", "-e", "stderr", "-c", &self.write("nginx.conf", &config)], 443);
    }

    fn start_squid(&mut self) {
        self.write("passwords", PASSWORDS);
        let config = self.write("squid.conf", &SQUID.replace("FOLDER/", &self.path("")));
        // The name keeps its shared memory apart from that of another squid.
        self.serve(&["squid", "-N", "-d1", "-n", "relaistests", "-f", &config], 3128);
    }

    fn serve(&mut self, words: &[&str], port: u16) {
        let log = self.path(&format!("{port}.log"));
        let server = self.command(EDGE).args(words).stderr(File::create(&log).expect("a log")).spawn();
        self.servers.push(server.expect("nsenter is installed"));

        let connection = look_for(START_LIMIT, || TcpStream::connect((self.address(EDGE), port)).ok());
        assert!(connection.is_some(), "{} does not start: {:?}", words[0], fs::read_to_string(log));
    }

    fn command(&self, machine: usize) -> Command {
        let [program, namespace] = self.namespaces.enter(machine);
        let mut command = Command::new(program);
        command.arg(namespace);
        command
    }

    fn address(&self, machine: usize) -> IpAddr {
        self.namespaces.places()[machine].http.ip()
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.folder.path().display())
    }

    fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).expect("a file");
        self.path(name)
    }
}

fn stop(mut server: Child) {
    // It may have exited already.
    let _ = server.kill();
    let _ = server.wait();
}

impl Drop for Company {
    fn drop(&mut self) {
        self.servers.drain(..).for_each(stop);
    }
}
