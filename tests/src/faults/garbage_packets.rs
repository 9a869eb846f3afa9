//! F19 for QUIC: random bytes, and handshakes that are cut off.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::{Node, Options};
use rand::{Rng, RngExt};
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

/// The number of random bytes to send, outside a long run and in one.
const BYTES_QUICK: usize = 2 << 20;
const BYTES: usize = 100 << 20;
/// The size of the largest packet, which is also the smallest size of a first QUIC packet.
const PACKET_BYTES: usize = 1_200;
/// The number of packets between two pauses.
const BURST: usize = 32;
/// The limit for the growth of the node's resident memory.
const GROWTH_KIB: u64 = 50 << 10;
/// The number of broken handshakes.
const HANDSHAKES: usize = 2_000;

/// Garbage on the QUIC port.
pub(crate) const F19: Fault = Fault {
    id: "F19",
    title: "100 MB of garbage on the QUIC port",
    variants: &[Variant::timed("random bytes", random_bytes), Variant::timed("cut handshakes", cut_handshakes)],
};

/// Returns a field of `/proc/PID/status` in KiB.
fn memory_kib(node: &Node, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("its status");
    let line = status.lines().find(|line| line.starts_with(field)).expect("a field of its status");
    line.split_whitespace().nth(1).and_then(|number| number.parse().ok()).expect("a number")
}

/// Sends packets made by `make` from changing ports until `bytes` are sent, and returns their number.
fn flood(target: SocketAddr, bytes: usize, mut make: impl FnMut(&mut Vec<u8>)) -> usize {
    let mut packet = Vec::with_capacity(PACKET_BYTES);
    let mut sent = 0;
    while sent < bytes {
        let socket = UdpSocket::bind((target.ip(), 0)).expect("a UDP port");
        for _ in 0..BURST {
            packet.clear();
            make(&mut packet);
            // The receiver may drop packets if its buffer is full.
            sent += socket.send_to(&packet, target).unwrap_or(packet.len());
        }
        std::thread::sleep(Duration::from_micros(300));
    }
    sent
}

/// Floods a node under load. It must neither panic nor grow, and no job may be lost.
fn survives(run: &mut Run, attack: impl FnOnce(&mut Run, &Scenario, usize) -> String) {
    let mut scenario = Scenario::start(run, 3, Options::default());
    scenario.await_acknowledged(300);
    let (dispatcher, epoch) = scenario.cluster.dispatcher();
    let hit = if run.number % 2 == 0 { dispatcher } else { scenario.cluster.others(dispatcher)[0] };
    let fault = scenario.inject(hit, |_| ());
    let before = memory_kib(&scenario.cluster.nodes[hit], "VmRSS");
    let what = attack(run, &scenario, hit);
    let (peak, after) =
        (memory_kib(&scenario.cluster.nodes[hit], "VmHWM"), memory_kib(&scenario.cluster.nodes[hit], "VmRSS"));
    scenario.await_acknowledged(50);
    let whole = scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.heal();
    assert!(scenario.cluster.nodes[hit].runs(), "the process is gone");
    let panics = scenario.cluster.nodes.iter().filter(|node| node.log().contains("panicked")).count();
    assert_eq!(panics, 0, "a node panicked");
    let mib = |kib: u64| kib >> 10;
    run.note(format!(
        "{what} at n{}: memory {} MiB before, {} after, {} at most; epoch {epoch} became {}",
        hit + 1,
        mib(before),
        mib(after),
        mib(peak),
        whole.epoch
    ));
    scenario.close(run);
    assert!(peak < before + GROWTH_KIB, "memory grew from {} to {} MiB", mib(before), mib(peak));
}

/// Half of the packets are random, half start with the header of a first QUIC packet.
fn random_bytes(run: &mut Run) {
    survives(run, |run, scenario, hit| {
        let bytes = run.size(BYTES_QUICK, BYTES);
        let random = &mut run.random;
        let sent = flood(scenario.cluster.nodes[hit].quic, bytes, |packet| {
            let length = random.random_range(1..=PACKET_BYTES);
            packet.resize(length, 0);
            random.fill_bytes(packet);
            if random.random() {
                packet.resize(PACKET_BYTES, 0x5a);
                // Long header, initial packet; version 1; an id of eight bytes.
                let first = 0xc0 | packet[0] & 0x0f;
                packet[..6].copy_from_slice(&[first, 0, 0, 0, 1, 8]);
            }
        });
        format!("{} MB of chance", sent / 1_000_000)
    });
}

/// Returns the first packets of a real handshake, from a node that tries to join.
fn first_packets(scenario: &Scenario) -> Vec<Vec<u8>> {
    let trap = UdpSocket::bind("127.0.0.1:0").expect("a UDP port");
    trap.set_read_timeout(Some(Duration::from_secs(2))).expect("a time-out");
    let mut node = scenario.cluster.plan(7);
    let (_, token) = scenario.cluster.join_line().expect("a token");
    node.join = Some((trap.local_addr().expect("an address").to_string(), token));
    node.start();
    let mut buffer = [0; 2_000];
    let mut packets = Vec::new();
    while packets.len() < 3 {
        let (length, _) = trap.recv_from(&mut buffer).expect("the first packets of a handshake");
        packets.push(buffer[..length].to_vec());
    }
    node.kill();
    packets
}

/// Sends handshakes that stop after the first packets, and some with cut or changed packets.
fn cut_handshakes(run: &mut Run) {
    survives(run, |run, scenario, hit| {
        let packets = first_packets(scenario);
        let target = scenario.cluster.nodes[hit].quic;
        let mut count = 0;
        let random = &mut run.random;
        flood(target, HANDSHAKES * PACKET_BYTES, |packet| {
            packet.extend_from_slice(&packets[count % packets.len()]);
            match count % 4 {
                0 => {}
                1 => packet.truncate(random.random_range(1..packet.len())),
                2 => {
                    let place = random.random_range(0..packet.len());
                    packet[place] ^= 1 << random.random_range(0..8);
                }
                _ => random.fill_bytes(&mut packet[60..]),
            }
            count += 1;
        });
        format!("{count} broken handshakes")
    });
}
