//! Clusters of real processes on loopback. A cluster ends with its value.
//!
//! ```text
//!   Cluster ── Node n1, n2, n3 … ── `relais start` ── HTTP, QUIC
//!      └────── NetworkProxy (optional): each node advertises a port of it
//! ```
//!
//! Tests wait for conditions with a deadline, never for a fixed time. Clusters of several tests run in parallel, so their
//! nodes tolerate a stall of the dispatcher: see [`Options::shipped_timers`]. If a test fails, the end of each node's log
//! is printed, and the complete logs are saved in `target/test-logs`.

mod actions;
mod dev;
mod impostor;
pub mod jobs;
pub mod late_messages;
mod logs;
mod node;
pub mod pair;
mod permit;
pub mod program;
pub mod schedules;

pub use actions::Gate;
pub use dev::Dev;
pub use impostor::Impostor;
pub use node::Node;
pub use permit::TestPermit;
pub use relais_test_support::ports::free_address;
pub use relais_test_support::{http, wait};

use crate::network_proxy::NetworkProxy;
use relais_host::clock::Clock;
use relais_protocol::time::UnixMs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use wait::until;

/// The time limit for a cluster to be complete.
const COMPLETE_LIMIT: Duration = Duration::from_secs(60);
/// How much longer than in production the nodes wait for a silent dispatcher, in ms.
const TOLERATED_STALL_MS: u64 = 10_000;
/// The number of log lines of each node that a failed test prints.
const LINES_SHOWN: usize = 60;

#[derive(Clone, Debug)]
pub struct Options {
    pub slots: u32,
    /// True if a network proxy is between the nodes.
    pub proxy: bool,
    /// True if a dispatcher is replaced after 400 ms of silence, as in production. A test needs this if it pauses the
    /// dispatcher or cuts it off, and must then expect elections at any time. Otherwise the nodes wait 10 s longer; they
    /// still notice `kill -9` at once. A test with [`TestPermit::exclusive`] always has the timers of production.
    pub shipped_timers: bool,
    /// More environment variables, by number of the node (0 is `n1`).
    pub env: Vec<(usize, &'static str, String)>,
    /// Data directories outside the cluster's folder, by number of the node.
    pub data_dirs: Vec<(usize, PathBuf)>,
    /// Programs other than `relais`, by number of the node.
    pub programs: Vec<(usize, PathBuf)>,
    /// The addresses of nodes that are not on loopback, by number of the node.
    pub places: Vec<NodeLocation>,
}

/// The addresses of a node that is not on loopback.
#[derive(Clone, Debug)]
pub struct NodeLocation {
    pub http: SocketAddr,
    pub quic: SocketAddr,
    /// A program that starts it, with arguments.
    pub under: Vec<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            slots: 8,
            proxy: false,
            shipped_timers: false,
            env: Vec::new(),
            data_dirs: Vec::new(),
            programs: Vec::new(),
            places: Vec::new(),
        }
    }
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    /// The status, such as `running`.
    pub status: String,
    /// The number of the dispatcher (0 is `n1`).
    pub dispatcher: Option<usize>,
    pub epoch: u64,
    pub online: u64,
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub proxy: Option<NetworkProxy>,
    options: Options,
    clock: Clock,
    folder: TempDir,
    permit: TestPermit,
}

impl Cluster {
    /// Starts a cluster of `count` nodes and waits until it is complete.
    ///
    /// # Panics
    /// When it does not become whole in time.
    #[must_use]
    pub fn start(count: usize, options: Options) -> Self {
        let mut cluster = Self::first(options);
        for number in 1..count {
            cluster.add(number);
        }
        cluster.await_whole();
        cluster
    }

    /// Like [`Cluster::start`], but the first node stores these settings before the others join.
    ///
    /// # Panics
    /// When it does not become whole in time.
    #[must_use]
    pub fn with_settings(count: usize, options: Options, settings: &serde_json::Value) -> Self {
        let mut cluster = Self::first(options);
        cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", settings);
        (1..count).for_each(|number| cluster.add(number));
        cluster.await_whole();
        cluster
    }

    /// Starts three nodes in the middle of an upgrade: `n3` still runs the last release, and the others this one.
    ///
    /// # Panics
    /// When it does not become whole in time.
    #[must_use]
    pub fn in_upgrade(options: Options) -> Self {
        let programs = [0, 2].map(|number| (number, program::released(program::LAST_RELEASE))).into();
        let mut cluster = Self::first(Options { programs, ..options });
        cluster.await_whole();
        cluster.nodes[0].stop(COMPLETE_LIMIT);
        cluster.nodes[0].program = None;
        cluster.nodes[0].start();
        cluster.await_whole();
        (1..3).for_each(|number| cluster.add(number));
        cluster.await_whole();
        cluster
    }

    /// Starts the first node and waits until others can join.
    fn first(options: Options) -> Self {
        let permit = TestPermit::shared();
        let folder = tempfile::Builder::new().prefix("relais-test-").tempdir().expect("a folder");
        let proxy = options.proxy.then(NetworkProxy::start);
        let clock = Clock::new();
        let mut cluster = Self { nodes: Vec::new(), proxy, options, clock, folder, permit };
        cluster.add(0);
        if !cluster.options.programs.is_empty() {
            // A released node serves before it has stored its version. Replaced until then, it would begin no upgrade.
            cluster.until("the first node's version", |cluster| {
                cluster.nodes[0].read("/v1/nodes").filter(|list| list["nodes"][0]["status"] == "online")
            });
        }
        cluster
    }

    /// Adds and starts a node. Waits until others can join, if it is the first one.
    pub fn add(&mut self, number: usize) {
        let mut node = self.plan(number);
        node.start();
        self.nodes.push(node);
        if number == 0 {
            self.until("the first node's join line", |cluster| cluster.join_line());
        }
    }

    /// Returns a new node that is neither started nor in [`Cluster::nodes`].
    #[must_use]
    pub fn plan(&self, number: usize) -> Node {
        let name = format!("n{}", number + 1);
        let place = self.options.places.get(number);
        let quic = place.map_or_else(free_address, |place| place.quic);
        let elsewhere = self.options.data_dirs.iter().find(|(of, _)| *of == number).map(|(_, dir)| dir.clone());
        let env = self.options.env.iter().filter(|(of, ..)| *of == number);
        let has_shipped_timers = self.options.shipped_timers || self.permit.is_exclusive();
        Node {
            http: place.map_or_else(free_address, |place| place.http),
            advertise: self.proxy.as_ref().map_or(quic, |proxy| proxy.add_node(number, quic)),
            host_name: None,
            quic,
            data_dir: elsewhere.unwrap_or_else(|| self.folder.path().join(&name)),
            folder: self.folder.path().to_owned(),
            slots: self.options.slots,
            witness: false,
            tolerated_stall_ms: if has_shipped_timers { 0 } else { TOLERATED_STALL_MS },
            env: env.map(|(_, name, value)| ((*name).to_owned(), value.clone())).collect(),
            join: self.join_line(),
            program: self.options.programs.iter().find(|(of, _)| *of == number).map(|(_, file)| file.clone()),
            under: place.map(|place| place.under.clone()).unwrap_or_default(),
            token: None,
            child: None,
            name,
        }
    }

    /// Returns the join address and the token that the first node printed.
    #[must_use]
    pub fn join_line(&self) -> Option<(String, String)> {
        let output = self.nodes.first()?.output();
        let mut words = output.lines().find(|line| line.contains("--token"))?.split_whitespace();
        let mut after = |flag: &str| words.by_ref().skip_while(|word| *word != flag).nth(1).map(str::to_owned);
        Some((after("--join")?, after("--token")?))
    }

    /// Returns the folder that has the folders of all nodes.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    #[must_use]
    pub fn now(&self) -> UnixMs {
        self.clock.unix()
    }

    /// Returns the cluster as a node sees it, or `None` if the node does not answer.
    #[must_use]
    pub fn view(&self, number: usize) -> Option<ClusterView> {
        let node = &self.nodes[number];
        let cluster = node.read("/v1/cluster")?;
        let name = cluster["dispatcher"].as_str();
        Some(ClusterView {
            status: cluster["status"].as_str()?.to_owned(),
            dispatcher: name.and_then(|name| self.nodes.iter().position(|node| node.name == name)),
            epoch: cluster["epoch"].as_u64()?,
            online: cluster["nodes"]["online"].as_u64()?,
        })
    }

    /// Returns the common view of these nodes, if they agree on a dispatcher.
    #[must_use]
    pub fn agreed(&self, numbers: &[usize]) -> Option<ClusterView> {
        let mut sights = numbers.iter().map(|number| self.view(*number));
        let first = sights.next()??;
        let same = sights
            .all(|view| view.is_some_and(|view| view.epoch == first.epoch && view.dispatcher == first.dispatcher));
        (same && first.dispatcher.is_some()).then_some(first)
    }

    /// Waits until all nodes are online and agree, and up to three of them vote.
    ///
    /// # Panics
    /// When that does not come about in time.
    pub fn await_whole(&self) -> ClusterView {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        let count = all.len() as u64;
        let enough = count.min(3);
        let is_whole = |view: ClusterView| view.status == "running" && view.online == count;
        self.until("a whole cluster", |cluster| {
            all.iter().all(|number| cluster.view(*number).is_some_and(is_whole)).then_some(())?;
            // The metrics cost most, so they come last. Only nodes with a journal know the voters.
            let known = all.iter().map(|number| cluster.known_voters(*number)).filter(|voters| *voters > 0);
            let known: Vec<u64> = known.collect();
            let do_vote = known.len() as u64 >= enough && known.iter().all(|voters| *voters >= enough);
            do_vote.then(|| cluster.agreed(&all)).flatten()
        })
    }

    /// Returns the number of voters that the journal of a node knows; 0 if it has no journal.
    #[must_use]
    pub fn known_voters(&self, number: usize) -> u64 {
        self.nodes[number].figure("relais_journal_voters").unwrap_or(0)
    }

    /// Waits until these nodes agree on a dispatcher, and returns it with its epoch.
    ///
    /// # Panics
    /// When they do not agree in time.
    #[must_use]
    pub fn dispatcher_of(&self, numbers: &[usize]) -> (usize, u64) {
        self.until("a dispatcher that all agree on", |cluster| {
            let view = cluster.agreed(numbers)?;
            Some((view.dispatcher?, view.epoch))
        })
    }

    /// Waits until all nodes agree on a dispatcher, and returns it with its epoch.
    ///
    /// # Panics
    /// When they do not agree in time.
    #[must_use]
    pub fn dispatcher(&self) -> (usize, u64) {
        self.dispatcher_of(&(0..self.nodes.len()).collect::<Vec<_>>())
    }

    /// Waits until all other nodes agree on a successor of `old`, and returns it with its epoch.
    ///
    /// # Panics
    /// When they do not agree on another one in time.
    #[must_use]
    pub fn successor(&self, old: usize, epoch: u64) -> (usize, u64) {
        self.until("another dispatcher that all others agree on", |cluster| {
            let view = cluster.agreed(&cluster.others(old)).filter(|view| view.epoch > epoch)?;
            view.dispatcher.filter(|node| *node != old).map(|node| (node, view.epoch))
        })
    }

    /// Returns the numbers of the nodes that the test has started and not stopped.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|number| self.nodes[*number].child.is_some()).collect()
    }

    #[must_use]
    pub fn others(&self, than: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|number| *number != than).collect()
    }

    /// Waits until `look` returns something.
    ///
    /// # Panics
    /// When it does not within a minute.
    pub fn until<T>(&self, what: &str, mut look: impl FnMut(&Self) -> Option<T>) -> T {
        until(what, COMPLETE_LIMIT, || look(self))
    }

    fn show_logs(&self) {
        for number in 0..self.nodes.len() {
            let cluster = self.nodes[number].read("/v1/cluster");
            eprintln!("{}: {:?} {}", self.nodes[number].name, self.view(number), cluster.unwrap_or_default());
        }
        for node in &self.nodes {
            eprintln!("──── {} (pid {:?}) ────", node.name, node.child.as_ref().map(std::process::Child::id));
            let log = node.log();
            let lines: Vec<&str> = log.lines().filter(|line| !line.contains(" RPCError ")).collect();
            for line in lines.iter().skip(lines.len().saturating_sub(LINES_SHOWN)) {
                eprintln!("{line}");
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_logs();
            logs::keep_logs(self.folder.path());
        }
        self.nodes.clear();
    }
}
