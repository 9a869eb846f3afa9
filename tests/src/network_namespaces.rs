//! Network namespaces on one bridge, as if each were a machine of its own. They need root and `ip`; cuts need `nft`.

use crate::cluster::NodeLocation;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

const HTTP_PORT: u16 = 7_700;
const QUIC_PORT: u16 = 7_800;
/// The last byte of the test's own address. The nodes count from 1.
const OWN_ADDRESS: u8 = 254;

/// Locked for writing while this machine gains or loses an address.
static HOST_ADDRESSES: RwLock<()> = RwLock::new(());

/// Keeps other tests from changing this machine's addresses. Chromium aborts its requests whenever they change, even on loopback.
pub fn freeze_host_addresses() -> RwLockReadGuard<'static, ()> {
    HOST_ADDRESSES.read().unwrap_or_else(PoisonError::into_inner)
}

/// Network namespaces on one bridge. They are removed when dropped.
#[derive(Debug)]
pub struct Namespaces {
    /// The prefix of all names.
    tag: String,
    /// A number that no other network on this machine is likely to have.
    subnet: u32,
    count: usize,
}

/// Runs a command, and returns its error output if it failed.
fn done(command: &str, input: &str) -> Result<(), String> {
    let words: Vec<&str> = command.split_whitespace().collect();
    let child = Command::new(words[0])
        .args(&words[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = child.map_err(|error| format!("{} can't be run: {error}", words[0]))?;
    let mut stdin = child.stdin.take().expect("a pipe");
    // A command that exits without reading explains why.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    let output = child.wait_with_output().map_err(|error| error.to_string())?;
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    if output.status.success() { Ok(()) } else { Err(format!("`{command}`: {said}")) }
}

/// An IPv6 link-local address would appear seconds later, when the lock is released. This fails only on a machine without IPv6.
fn without_automatic_address(link: &str) {
    let _ = done(&format!("ip link set {link} addrgenmode none"), "");
}

impl Namespaces {
    /// Creates `count` namespaces.
    ///
    /// # Errors
    /// If that is not possible here, with the reason.
    pub fn lay(count: usize) -> Result<Self, String> {
        if !nix::unistd::geteuid().is_root() {
            return Err("network namespaces need root".to_owned());
        }

        static NEXT: AtomicU32 = AtomicU32::new(0);
        let serial = NEXT.fetch_add(1, Ordering::Relaxed);
        let pid = std::process::id();
        let wires = Self { tag: format!("r{pid:x}s{serial}"), subnet: pid * 32 + serial, count };

        let _changing = HOST_ADDRESSES.write().unwrap_or_else(PoisonError::into_inner);
        // Removes leftovers of an earlier run that was killed.
        wires.take_down();
        let tag = &wires.tag;
        done(&format!("ip link add {tag}b type bridge"), "")?;
        without_automatic_address(&format!("{tag}b"));
        done(&format!("ip addr add {}/24 dev {tag}b", wires.address(OWN_ADDRESS)), "")?;
        done(&format!("ip link set {tag}b up"), "")?;
        for number in 0..count {
            wires.attach(number)?;
        }
        Ok(wires)
    }

    fn attach(&self, number: usize) -> Result<(), String> {
        let (tag, own) = (&self.tag, self.address(number as u8 + 1));
        let space = self.space(number);
        done(&format!("ip netns add {space}"), "")?;
        done(&format!("ip link add {tag}o{number} type veth peer name {tag}i{number}"), "")?;
        done(&format!("ip link set {tag}i{number} netns {space}"), "")?;
        without_automatic_address(&format!("{tag}o{number}"));
        done(&format!("ip link set {tag}o{number} master {tag}b up"), "")?;
        self.run(number, &format!("ip addr add {own}/24 dev {tag}i{number}"), "")?;
        self.run(number, &format!("ip link set {tag}i{number} up"), "")?;
        self.run(number, "ip link set lo up", "")
    }

    /// Returns the name of a namespace.
    pub(crate) fn space(&self, number: usize) -> String {
        format!("{}n{number}", self.tag)
    }

    fn address(&self, last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 64 + (self.subnet >> 8 & 0x3f) as u8, (self.subnet & 0xff) as u8, last)
    }

    /// Returns the words that start a command in a namespace.
    #[must_use]
    pub fn enter(&self, number: usize) -> [String; 2] {
        ["nsenter".to_owned(), format!("--net=/run/netns/{}", self.space(number))]
    }

    /// Runs a command in a namespace, and returns its error output if it failed.
    pub fn run(&self, number: usize, command: &str, input: &str) -> Result<(), String> {
        done(&format!("{} {command}", self.enter(number).join(" ")), input)
    }

    /// Blocks the QUIC port of a node. Its API stays reachable.
    pub(crate) fn cut(&self, number: usize, verdict: &str) -> Result<(), String> {
        let rules = format!(
            "table inet cut {{\n chain in {{ type filter hook input priority 0; udp dport {QUIC_PORT} {verdict}; }}\n \
             chain out {{ type filter hook output priority 0; udp dport {QUIC_PORT} {verdict}; }}\n}}\n"
        );
        self.run(number, "nft -f -", &rules)
    }

    /// Ends [`Namespaces::cut`].
    pub(crate) fn heal(&self, number: usize) -> Result<(), String> {
        self.run(number, "nft delete table inet cut", "")
    }

    /// Returns where a node in each namespace can listen, and what starts it there.
    #[must_use]
    pub fn places(&self) -> Vec<NodeLocation> {
        let place = |number: usize| {
            let ip = self.address(number as u8 + 1);
            let under = format!("ip netns exec {}", self.space(number));
            NodeLocation {
                http: SocketAddr::from((ip, HTTP_PORT)),
                quic: SocketAddr::from((ip, QUIC_PORT)),
                under: under.split(' ').map(str::to_owned).collect(),
            }
        };
        (0..self.count).map(place).collect()
    }

    fn take_down(&self) {
        for number in 0..self.count {
            // It may not exist.
            let _ = done(&format!("ip netns del {}", self.space(number)), "");
            let _ = done(&format!("ip link del {}o{number}", self.tag), "");
        }
        let _ = done(&format!("ip link del {}b", self.tag), "");
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        let _changing = HOST_ADDRESSES.write().unwrap_or_else(PoisonError::into_inner);
        self.take_down();
    }
}
