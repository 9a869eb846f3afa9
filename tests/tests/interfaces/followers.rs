//! Many clients follow `/v1/events` of one node while jobs run. Each sees every event once, also after it reconnects
//! with its last event id. A client that does not read is disconnected and misses nothing when it returns. The
//! node's memory grows by what the jobs need, not by the number of clients.

use nix::sys::socket::{setsockopt, sockopt};
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Node, Options, TestPermit};
use relais_tests::hostile_clients::Memory;
use serde_json::json;
use std::hash::{DefaultHasher, Hasher};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::time::Instant;

/// Every tenth client reconnects repeatedly.
const RESTLESS_EVERY: usize = 10;
/// The number of batches in which the jobs are submitted.
const BATCHES: usize = 10;
/// The limit for the additional growth of the node's memory compared with a run without clients.
const GROWTH_MIB: f64 = 50.0;
const LIMIT: Duration = Duration::from_secs(300);

/// The size of a test.
struct Crowd {
    clients: usize,
    /// The number of further clients that read nothing until the end.
    deaf: usize,
    jobs: usize,
}

/// The position of an event in the journal, from its id.
type EventPosition = (u64, u64, u64);

fn place(text: &str) -> Option<EventPosition> {
    let mut numbers = text.trim().split('.').map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??, numbers.next()??))
}

/// The events that a client received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Seen {
    events: usize,
    /// A digest of all ids in order.
    digest: u64,
}

/// A client. It reads the events after `from` until the final position.
struct Follower {
    addr: SocketAddr,
    from: EventPosition,
    end: Arc<OnceLock<EventPosition>>,
    last: String,
    seen: Seen,
    hasher: DefaultHasher,
    visits: usize,
}

impl Follower {
    fn new(addr: SocketAddr, from: &str, end: &Arc<OnceLock<EventPosition>>) -> Self {
        let start = place(from).expect("an id");
        let (last, seen) = (from.to_owned(), Seen::default());
        Self { addr, from: start, end: end.clone(), last, seen, hasher: DefaultHasher::new(), visits: 0 }
    }

    /// Connects and requests the events after the last one that it saw.
    fn connect(&mut self, window: Option<usize>) -> TcpStream {
        let mut stream = TcpStream::connect(self.addr).expect("a connection");
        if let Some(bytes) = window {
            setsockopt(&stream, sockopt::RcvBuf, &bytes).expect("a small window");
        }
        let asked = format!(
            "GET /v1/events HTTP/1.1\r\nHost: {}\r\nLast-Event-ID: {}\r\nConnection: close\r\n\r\n",
            self.addr, self.last
        );
        stream.write_all(asked.as_bytes()).expect("it is asked");
        self.visits += 1;
        stream
    }

    /// Reads until the end, or up to `most` events. Returns whether it reached the end.
    fn read(&mut self, stream: TcpStream, most: usize, joined: impl FnOnce()) -> bool {
        // Long enough for a keep-alive comment.
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a time-out");
        let mut reader = BufReader::with_capacity(32 << 10, stream);
        let mut joined = Some(joined);
        let (mut line, mut events) = (Vec::new(), 0);
        loop {
            line.clear();
            if reader.read_until(b'\n', &mut line).unwrap_or(0) == 0 {
                return false;
            }
            if let Some(joined) = joined.take_if(|_| line.starts_with(b"retry:")) {
                joined();
            }
            assert!(!line.starts_with(b"event: reset"), "all is kept for who comes back");
            if let Some(id) = line.strip_prefix(b"id: ") {
                let text = std::str::from_utf8(id).expect("text");
                let at = place(text).expect("an id");
                assert!(at > self.from, "{at:?} came twice, after {:?}", self.from);
                self.from = at;
                text.trim().clone_into(&mut self.last);
                self.hasher.write(text.trim().as_bytes());
                self.seen.events += 1;
                events += 1;
            }
            // An empty line completes the event.
            let is_whole = line == b"\n" || line == b"\r\n";
            if is_whole && self.is_at_end() {
                return true;
            }
            if is_whole && events >= most {
                return false;
            }
        }
    }

    fn is_at_end(&self) -> bool {
        self.end.get().is_some_and(|end| self.from >= *end)
    }

    fn done(mut self) -> (Seen, usize) {
        self.seen.digest = self.hasher.finish();
        (self.seen, self.visits)
    }

    /// Follows until the end. Reconnects after `most` events, and whenever the stream ends.
    fn follow(mut self, most: usize, joined: &AtomicUsize) -> (Seen, usize) {
        let mut first = true;
        while !self.is_at_end() || first {
            let stream = self.connect(None);
            let counted = std::mem::replace(&mut first, false);
            self.read(stream, most, || {
                joined.fetch_add(usize::from(counted), Ordering::Relaxed);
            });
        }
        self.done()
    }
}

/// Returns the id of a node's newest event.
fn newest(node: &Node) -> String {
    let events = node.ask("GET", "/v1/events?follow=false", "").expect("events").text();
    let id = events.lines().rev().find_map(|line| line.strip_prefix("id: "));
    id.unwrap_or_else(|| panic!("no event yet: {events}")).to_owned()
}

/// Returns whether the node's end of the connection from a client's port is established.
fn is_connected(node: &Node, client_port: u16) -> bool {
    let ends = [format!(":{:04X}", node.http.port()), format!(":{client_port:04X}")];
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the table of sockets");
    sockets.lines().any(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, "01", ..] => local.ends_with(&ends[0]) && remote.ends_with(&ends[1]),
        _ => false,
    })
}

/// Runs all jobs, and returns the node's peak memory and the duration.
fn run(cluster: &Cluster, jobs: usize) -> (Memory, Duration) {
    let node = &cluster.nodes[0];
    let began = Instant::now();
    let spec = json!({"kind": "noop", "payload": {}});
    let over = Arc::new(AtomicBool::new(false));
    let (flag, pid) = (over.clone(), node.pid());
    let watch = thread::spawn(move || {
        let mut peak = Memory::of_pid(pid);
        while !flag.load(Ordering::Relaxed) {
            peak = peak.max(Memory::of_pid(pid));
            thread::sleep(Duration::from_millis(10));
        }
        peak
    });
    for _ in 0..BATCHES {
        let _ = cluster.submit_all(&vec![spec.clone(); jobs / BATCHES]);
    }
    cluster.await_all_ended(0, LIMIT);
    over.store(true, Ordering::Relaxed);
    (watch.join().expect("it watched").expect("the node runs"), began.elapsed())
}

#[test]
fn each_client_sees_every_event_once() {
    serve(Crowd { clients: 20, deaf: 0, jobs: 200 });
}

#[test]
#[ignore = "long: load, and clients that don't read are disconnected in real time"]
fn five_hundred_clients_see_every_event_in_little_memory() {
    let _turn = TestPermit::exclusive();
    serve(Crowd { clients: 500, deaf: 5, jobs: 10_000 });
}

fn serve(Crowd { clients, deaf, jobs }: Crowd) {
    let cluster = Cluster::start(1, Options { slots: 64, ..Options::default() });
    let node = &cluster.nodes[0];
    let _ = node.submit(&json!({"kind": "noop", "payload": {}}));
    let before = Memory::of(node);
    let (alone, alone_took) = run(&cluster, jobs);
    let from = newest(node);
    let calm = Memory::of(node);

    let (end, joined) = (Arc::new(OnceLock::new()), Arc::new(AtomicUsize::new(0)));
    let follow = |number: usize| -> JoinHandle<(Seen, usize)> {
        let follower = Follower::new(node.http, &from, &end);
        let (joined, restless) = (joined.clone(), number % RESTLESS_EVERY == 0);
        let most = if restless { jobs * 3 / 10 + number } else { usize::MAX };
        thread::Builder::new().stack_size(256 << 10).spawn(move || follower.follow(most, &joined)).expect("a thread")
    };
    let threads: Vec<_> = (0..clients).map(follow).collect();
    until("all clients to follow", LIMIT, || (joined.load(Ordering::Relaxed) == clients).then_some(()));
    let mut deaf: Vec<Follower> = (0..deaf).map(|_| Follower::new(node.http, &from, &end)).collect();
    let held: Vec<TcpStream> = deaf.iter_mut().map(|one| one.connect(Some(4_096))).collect();
    let deaf_ports: Vec<u16> = held.iter().map(|stream| stream.local_addr().expect("an address").port()).collect();
    until("the node to see the clients that don't read", LIMIT, || {
        deaf_ports.iter().all(|port| is_connected(node, *port)).then_some(())
    });

    let (crowded, took) = run(&cluster, jobs);
    let last = newest(node);
    end.set(place(&last).expect("an id")).expect("set once");
    // Clients that had already seen everything need one more event to notice the end.
    let _ = node.submit(&json!({"kind": "noop", "payload": {}, "delay": "1h"}));
    let seen: Vec<(Seen, usize)> = threads.into_iter().map(|client| client.join().expect("it followed")).collect();

    // The node frees the buffers of clients that don't read, and they miss nothing when they reconnect.
    until("the node to close the connections that are not read", LIMIT, || {
        deaf_ports.iter().all(|port| !is_connected(node, *port)).then_some(())
    });
    let after = Memory::of(node);
    for (mut one, stream) in deaf.into_iter().zip(held) {
        assert!(!one.read(stream, usize::MAX, || ()), "it was cut off before the end");
        let (again, _) = one.follow(usize::MAX, &joined);
        assert!(again.events >= 3 * jobs, "{again:?}");
    }

    let visits: usize = seen.iter().map(|(_, visits)| visits).sum();
    let events = seen.iter().map(|(seen, _)| seen.events).max().unwrap_or_default();
    println!(
        "{clients} clients in {visits} connections saw {events} events of {jobs} jobs, in {:.1} s ({:.1} s alone)",
        took.as_secs_f64(),
        alone_took.as_secs_f64()
    );
    println!(
        "anonymous memory: {:.1} MiB at first, {:.1} at most with {jobs} jobs and no client, {:.1} then, {:.1} at most \
         with {jobs} more and {clients} clients, {:.1} when they were gone",
        before.mib(),
        alone.mib(),
        calm.mib(),
        crowded.mib(),
        after.mib()
    );
    assert!(events >= 3 * jobs, "at least three events of each job: {events}");
    compare(&seen, events);
    assert!(visits > clients + clients / RESTLESS_EVERY, "some went away and came back: {visits}");
    let jobs_need = (alone.mib() - before.mib()).max(0.0);
    let grew = crowded.mib() - calm.mib() - jobs_need;
    println!("grown by {grew:.1} MiB more than by the jobs alone");
    assert!(grew < GROWTH_MIB, "memory grew by {grew:.1} MiB more than without clients");
}

/// A client may or may not have seen the event after the end. Up to the end, all must have seen the same.
fn compare(seen: &[(Seen, usize)], events: usize) {
    for (number, (one, _)) in seen.iter().enumerate() {
        assert!(one.events + 2 >= events, "client {number} saw {} events of {events}", one.events);
    }
    let mut same = std::collections::BTreeMap::<usize, u64>::new();
    for (number, (one, _)) in seen.iter().enumerate() {
        let digest = *same.entry(one.events).or_insert(one.digest);
        assert_eq!(digest, one.digest, "client {number} saw other events than one that saw as many");
    }
}
