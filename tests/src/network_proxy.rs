//! A UDP proxy between the nodes of a cluster that drops, delays, duplicates and holds packets.
//!
//! ```text
//!            port of a                  port of b
//!   node a ──(to b)──────────────────────► ○ ─┐
//!     ▲                 ○ ◄────────────────────┼── forwarded from the port of a: b sees a's advertised address
//!     └── b's answers ──┘                      └──► node b
//! ```
//!
//! Each node advertises its port of the proxy. A packet from a to the port of b is forwarded to b from the port of a,
//! so every node sees the others at their advertised addresses. Packets from other senders, such as a node that joins,
//! are forwarded through a socket of their own and never disturbed. The proxy does not read the packets.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::Duration;
use tokio::time::Instant;

/// The network proxy of a cluster.
#[derive(Debug)]
pub struct NetworkProxy {
    wire: Arc<Wire>,
}

/// The link from one node to another.
pub type Way = (usize, usize);

/// A packet with the proxy's socket that sends it and the address of its receiver.
#[derive(Debug)]
struct Packet {
    from: Arc<UdpSocket>,
    to: SocketAddr,
    bytes: Vec<u8>,
}

impl Packet {
    fn forward(&self) {
        // A real network would not report a closed port either.
        let _ = self.from.send_to(&self.bytes, self.to);
    }
}

#[derive(Debug, Default)]
struct State {
    /// The proxy's socket and the own address of each node.
    nodes: HashMap<usize, (Arc<UdpSocket>, SocketAddr)>,
    rules: HashMap<Way, Rule>,
    held: HashMap<Way, Vec<Packet>>,
    passed: HashMap<Way, u64>,
}

impl NetworkProxy {
    /// Starts a proxy without nodes.
    #[must_use]
    pub fn start() -> Self {
        Self { wire: Wire::start() }
    }

    /// Adds a node, and returns the address that it must advertise.
    ///
    /// # Panics
    /// When no port can be had.
    #[must_use]
    pub fn add_node(&self, number: usize, node: SocketAddr) -> SocketAddr {
        self.wire.add(number, node)
    }

    /// Sets the rule of a link.
    pub fn set(&self, way: Way, rule: Rule) {
        self.state().rules.insert(way, rule);
    }

    /// Sets the rule of all links.
    pub fn set_all(&self, rule: Rule) {
        let numbers: Vec<usize> = self.state().nodes.keys().copied().collect();
        for from in &numbers {
            for to in numbers.iter().filter(|to| *to != from) {
                self.set((*from, *to), rule);
            }
        }
    }

    /// Sets the rule of all links from and to a node.
    pub fn set_all_of_node(&self, node: usize, rule: Rule) {
        let others: Vec<usize> = self.state().nodes.keys().copied().filter(|other| *other != node).collect();
        for other in others {
            self.set((node, other), rule);
            self.set((other, node), rule);
        }
    }

    /// Forwards the held packets of a link in their order, and stops holding. Returns their number.
    pub fn release(&self, way: Way) -> usize {
        let held = {
            let mut state = self.state();
            state.rules.remove(&way);
            state.held.remove(&way).unwrap_or_default()
        };
        held.iter().for_each(Packet::forward);
        held.len()
    }

    /// Returns the number of held packets of a link.
    #[must_use]
    pub fn held(&self, way: Way) -> usize {
        self.state().held.get(&way).map_or(0, Vec::len)
    }

    /// Returns the number of packets that were sent on a link, including lost ones.
    #[must_use]
    pub fn passed(&self, way: Way) -> u64 {
        self.state().passed.get(&way).copied().unwrap_or(0)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.wire.state)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for NetworkProxy {
    fn drop(&mut self) {
        self.wire.end();
    }
}

#[cfg(test)]
mod tests;

/// The rule of a link. Its parts apply in this order: hold, drop, duplicate, delay.
#[derive(Clone, Copy, Debug, PartialEq, Default)]
pub struct Rule {
    /// True if packets are held until the link is released.
    pub hold: bool,
    /// The share of lost packets, from 0 to 1.
    pub drop: f64,
    /// The share of duplicated packets, from 0 to 1.
    pub double: f64,
    /// The delay.
    pub delay: Duration,
    /// A random additional delay, which reorders packets.
    pub jitter: Duration,
}

impl Rule {
    /// Forwards all packets.
    #[must_use]
    pub fn pass() -> Self {
        Self::default()
    }

    /// Drops all packets.
    #[must_use]
    pub fn cut() -> Self {
        Self { drop: 1.0, ..Self::default() }
    }

    /// Holds all packets until the link is released.
    #[must_use]
    pub fn hold() -> Self {
        Self { hold: true, ..Self::default() }
    }

    /// Delays all packets.
    #[must_use]
    pub fn delay(delay: Duration) -> Self {
        Self { delay, ..Self::default() }
    }

    /// Drops some packets.
    #[must_use]
    pub fn lossy(share: f64) -> Self {
        Self { drop: share, ..Self::default() }
    }
}

/// The interval at which an idle thread checks whether to exit.
const EXIT_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The proxy forgets a sender that is not a node once it has gone this long without an answer.
const STRANGER_IDLE_LIMIT: Duration = Duration::from_secs(10);
const PACKET_BYTES_MAX: usize = 65_535;

#[derive(Debug)]
struct Wire {
    state: Mutex<State>,
    /// Delayed packets by due time, with a number that keeps them apart.
    late: Mutex<BTreeMap<(Instant, u64), Packet>>,
    more: Condvar,
    ended: AtomicBool,
}

impl Wire {
    fn start() -> Arc<Self> {
        let wire = Arc::new(Self {
            state: Mutex::default(),
            late: Mutex::default(),
            more: Condvar::new(),
            ended: AtomicBool::new(false),
        });
        let own = wire.clone();
        thread::spawn(move || own.send_late());
        wire
    }

    fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.more.notify_all();
    }

    fn add(self: &Arc<Self>, number: usize, node: SocketAddr) -> SocketAddr {
        let add_node = socket();
        let addr = add_node.local_addr().expect("a bound socket has an address");
        lock(&self.state).nodes.insert(number, (add_node.clone(), node));
        let wire = self.clone();
        thread::spawn(move || wire.serve(number, &add_node, node));
        addr
    }

    /// Forwards the packets that arrive at the proxy address of a node.
    fn serve(self: Arc<Self>, number: usize, add_node: &Arc<UdpSocket>, node: SocketAddr) {
        let mut random = StdRng::seed_from_u64(number as u64);
        let mut strangers: HashMap<SocketAddr, Weak<UdpSocket>> = HashMap::new();
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        let mut count = 0u64;
        while let Some((length, source)) = self.receive(add_node, &mut buffer) {
            let bytes = buffer[..length].to_vec();
            count += 1;
            match self.sender(source) {
                Some((from, socket)) => {
                    let packet = Packet { from: socket, to: node, bytes };
                    self.apply_rule((from, number), packet, (number as u64) << 48 | count << 1, &mut random);
                }
                None => {
                    let known = strangers.get(&source).and_then(Weak::upgrade);
                    let through = known.unwrap_or_else(|| self.pass_through(add_node.clone(), source));
                    strangers.insert(source, Arc::downgrade(&through));
                    Packet { from: through, to: node, bytes }.forward();
                }
            }
        }
    }

    /// Returns the next packet, or `None` once the proxy ends.
    fn receive(&self, socket: &UdpSocket, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        while !self.ended.load(Ordering::Acquire) {
            if let Ok(received) = socket.recv_from(buffer) {
                return Some(received);
            }
        }
        None
    }

    /// Returns the node with this address, and its proxy socket.
    fn sender(&self, source: SocketAddr) -> Option<(usize, Arc<UdpSocket>)> {
        let state = lock(&self.state);
        let (number, (add_node, _)) = state.nodes.iter().find(|(_, (_, node))| *node == source)?;
        Some((*number, add_node.clone()))
    }

    /// Returns a socket that represents a sender that is not a node, and forwards answers to it.
    fn pass_through(self: &Arc<Self>, add_node: Arc<UdpSocket>, stranger: SocketAddr) -> Arc<UdpSocket> {
        let through = socket();
        let (wire, own) = (self.clone(), through.clone());
        thread::spawn(move || {
            let mut buffer = vec![0; PACKET_BYTES_MAX];
            // Each probe of a node's port comes from a new address, so thousands of these threads would pile up during an outage.
            own.set_read_timeout(Some(STRANGER_IDLE_LIMIT)).expect("a socket accepts a timeout");
            while !wire.ended.load(Ordering::Acquire)
                && let Ok((length, _)) = own.recv_from(&mut buffer)
            {
                // As for nodes, a packet that can't be sent is lost.
                let _ = add_node.send_to(&buffer[..length], stranger);
            }
        });
        through
    }

    fn apply_rule(&self, way: Way, packet: Packet, number: u64, random: &mut StdRng) {
        let rule = {
            let mut state = lock(&self.state);
            *state.passed.entry(way).or_default() += 1;
            let rule = state.rules.get(&way).copied().unwrap_or_default();
            if rule.hold {
                state.held.entry(way).or_default().push(packet);
                return;
            }
            rule
        };
        if random.random::<f64>() < rule.drop {
            return;
        }
        if random.random::<f64>() < rule.double {
            let copy = Packet { from: packet.from.clone(), to: packet.to, bytes: packet.bytes.clone() };
            self.send(rule, copy, number | 1, random);
        }
        self.send(rule, packet, number, random);
    }

    fn send(&self, rule: Rule, packet: Packet, number: u64, random: &mut StdRng) {
        let delay = rule.delay + rule.jitter.mul_f64(random.random());
        if delay.is_zero() {
            packet.forward();
            return;
        }
        lock(&self.late).insert((Instant::now() + delay, number), packet);
        self.more.notify_one();
    }

    fn send_late(&self) {
        let mut late = lock(&self.late);
        while !self.ended.load(Ordering::Acquire) {
            let now = Instant::now();
            while let Some(first) = late.first_entry().filter(|first| first.key().0 <= now) {
                first.remove().forward();
            }
            let pause = late
                .keys()
                .next()
                .map_or(EXIT_CHECK_INTERVAL, |(due, _)| due.duration_since(now).min(EXIT_CHECK_INTERVAL));
            let (next, _) = self.more.wait_timeout(late, pause).unwrap_or_else(std::sync::PoisonError::into_inner);
            late = next;
        }
    }
}

fn socket() -> Arc<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a UDP port");
    socket.set_read_timeout(Some(EXIT_CHECK_INTERVAL)).expect("a time-out can be set");
    Arc::new(socket)
}
