//! Machines that are far apart, change their addresses, or are behind NAT.
//!
//! Each machine is a network namespace with two devices. The test reaches its API through the bridge of
//! [`Namespaces`], without delay. Nodes reach each other through `wan`, whose packets `wide_network/router.py` carries.
//! It needs root, `ip`, `nft`, Python and `/dev/net/tun`.

use crate::cluster::{Node, NodeLocation};
use crate::network_namespaces::Namespaces;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const ROUTER: &str = include_str!("wide_network/router.py");
/// Starts a program with the file `$0` as its `/etc/hosts`.
const WITH_OWN_HOSTS: &str = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
/// Lets only answers in. It translates no address: if a machine does that to its own packets, Linux can give batches of UDP
/// packets wrong checksums on a device like `wan`.
const NAT_RULES: &str = "table ip office {
    chain in { type filter hook input priority 0; iifname wan ct state new drop; }
}
";
/// What each office calls its machine. The router drops packets to it.
const PRIVATE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 200, 255, 1);
const POWER_OFF_RULES: &str = "table ip off {
    chain in { type filter hook input priority 0; iifname wan drop; }
    chain out { type filter hook output priority 0; oifname wan drop; }
}
";

/// The network between several machines. It is removed when dropped.
#[derive(Debug)]
pub struct WideNetwork {
    router: Child,
    namespaces: Namespaces,
    addresses: Vec<Ipv4Addr>,
    folder: TempDir,
}

impl WideNetwork {
    /// Connects `count` machines. `loss` is the share of packets that are lost in each direction.
    ///
    /// # Panics
    /// When a part that it needs is missing.
    #[must_use]
    pub fn lay(count: usize, round_trip: Duration, loss: f64) -> Self {
        let namespaces = Namespaces::lay(count).unwrap_or_else(|why| panic!("this needs root and iproute2: {why}"));

        let mut command = Command::new("python3");
        command.args(["-c", ROUTER, &round_trip.as_millis().to_string(), &loss.to_string()]);
        command.args((0..count).map(|number| namespaces.space(number)));
        let mut router = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("this needs python3");

        let mut first_line = String::new();
        let mut output = BufReader::new(router.stdout.take().expect("a pipe"));
        output.read_line(&mut first_line).expect("the router's output");
        assert_eq!(first_line, "ready\n", "the router has not started; it needs /dev/net/tun");

        let addresses = (0..count).map(|number| Ipv4Addr::new(10, 200, number as u8, 1)).collect();
        let network = Self { router, namespaces, addresses, folder: tempfile::tempdir().expect("a folder") };
        (0..count).for_each(|number| network.assign_address(number));
        network
    }

    /// Returns where a node on each machine can listen, and what starts it there.
    #[must_use]
    pub fn places(&self) -> Vec<NodeLocation> {
        let mut places = self.namespaces.places();
        for (number, place) in places.iter_mut().enumerate() {
            place.quic.set_ip(self.addresses[number].into());
            place.under = self.namespaces.enter(number).into();
        }
        places
    }

    /// Like [`WideNetwork::places`], but the nodes can resolve the [names](WideNetwork::host_name) of the machines.
    #[must_use]
    pub fn places_with_names(&self) -> Vec<NodeLocation> {
        let mut places = self.places();
        for place in &mut places {
            place.under.extend(["unshare", "--mount", "sh", "-c", WITH_OWN_HOSTS].map(str::to_owned));
            place.under.push(self.hosts_file().display().to_string());
        }
        places
    }

    /// Returns the name that all machines resolve to the current address of this one.
    #[must_use]
    pub fn host_name(number: usize) -> String {
        format!("n{}.test", number + 1)
    }

    /// Gives a machine a new address, which its node uses from its next start on.
    pub fn change_address(&mut self, number: usize, node: &mut Node) {
        let address = Ipv4Addr::from_bits(self.addresses[number].to_bits() + 1);
        self.addresses[number] = address;
        self.assign_address(number);

        node.quic = SocketAddr::from((address, node.quic.port()));
        node.advertise = node.quic;
    }

    /// Puts a machine behind NAT: it can dial out, but its node advertises an address that leads nowhere.
    pub fn put_behind_nat(&self, number: usize, node: &mut Node) {
        self.run(number, "nft -f -", NAT_RULES);
        node.advertise.set_ip(PRIVATE_ADDRESS.into());
    }

    /// Makes a machine silent, as without power. The others don't even hear that its port is closed.
    pub fn power_off(&self, number: usize) {
        self.run(number, "nft -f -", POWER_OFF_RULES);
    }

    /// Ends [`WideNetwork::power_off`].
    pub fn power_on(&self, number: usize) {
        self.run(number, "nft delete table ip off", "");
    }

    fn assign_address(&self, number: usize) {
        self.run(number, "ip address flush dev wan", "");
        self.run(number, &format!("ip address add {}/16 dev wan", self.addresses[number]), "");

        let line = |(number, address): (usize, &Ipv4Addr)| format!("{address} {}\n", Self::host_name(number));
        let lines: String = self.addresses.iter().enumerate().map(line).collect();
        std::fs::write(self.hosts_file(), format!("127.0.0.1 localhost\n{lines}")).expect("the file of names");
    }

    fn hosts_file(&self) -> PathBuf {
        self.folder.path().join("hosts")
    }

    fn run(&self, number: usize, command: &str, input: &str) {
        self.namespaces.run(number, command, input).unwrap_or_else(|why| panic!("{why}"));
    }
}

impl Drop for WideNetwork {
    fn drop(&mut self) {
        // Waiting closes its standard input, which ends it.
        let _ = self.router.wait();
    }
}
