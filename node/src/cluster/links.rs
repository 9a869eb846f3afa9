//! Measures the links of this node and reports them to its peers. The times of elections, requests and leases follow from
//! that. [`relais_core::network`] has the rules.

use crate::base::node::Node;
use crate::base::replica::Replica;
use bytes::Bytes;
use relais_core::election::Input;
use relais_core::network::{LastingProblems, LeaseExtension, Meter, Sample, is_reported, problems};
use relais_protocol::codec;
use relais_protocol::ids::NodeId;
use relais_protocol::message::Datagram;
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::time::Mono;
use relais_transport::{LinkStats, Net};
use std::sync::Arc;
use std::time::Duration;

/// Interval between two measurements.
const INTERVAL: Duration = Duration::from_millis(250);
/// The same after a connection has changed: a new node waits for its report before it can vote.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
/// For this long after such a change, in ms.
const BUSY_MS: u64 = 1_000;
/// A non-voter then measures at the usual interval for this long, in ms. The voters' checks reach it in that time.
const ALERT_MS: u64 = 10_000;
/// Interval between two searches for problems, in ms.
const PROBLEMS_INTERVAL_MS: u64 = 2_000;

/// Measures and reports, as long as the node runs.
pub(crate) async fn run(node: Arc<Node>, replica: Arc<Replica>) {
    let Some(net) = node.transport() else { return };
    let mut changed = node.network.changed.subscribe();
    let mut meter = Meter::default();
    let mut lasting = LastingProblems::default();
    let mut changed_at = node.clock.mono();
    let mut searched_at = Mono(0);

    loop {
        let now = node.clock.mono();
        measure(&node, net, &replica, &mut meter);
        if now.since(searched_at) >= PROBLEMS_INTERVAL_MS {
            searched_at = now;
            find_problems(&node, &mut lasting);
        }

        let quiet_ms = now.since(changed_at);
        if quiet_ms < BUSY_MS {
            tokio::time::sleep(BUSY_INTERVAL).await;
        } else {
            tokio::select! {
                () = node.next_check_if(INTERVAL, |view| view.is_voter || quiet_ms < ALERT_MS) => {}
                _ = changed.changed() => changed_at = node.clock.mono(),
            }
        }
    }
}

fn measure(node: &Node, net: &Net, replica: &Replica, meter: &mut Meter) {
    let now = node.clock.mono();
    let samples: Vec<Sample> = net.link_stats().iter().map(sample_of).collect();
    let own = meter.measure(now, &samples);
    let connected: Vec<NodeId> = own.iter().map(|link| link.to).collect();
    let members = replica.members();
    let view = node.election.view();

    let (report, round_trip) = {
        let mut links = node.network.links.write();
        let report = links.measured(now, node.id, own, &members);
        // A node that has just joined does not know the voters yet.
        let round_trip =
            if view.voters.is_empty() { links.longest_to(&connected) } else { links.longest_to(&view.voters) };
        (report, round_trip)
    };

    if node.network.set_round_trip(round_trip) {
        node.election.input(Input::RoundTrip(round_trip));
        node.dispatcher.input(relais_core::dispatcher::Input::RoundTrip(round_trip));
        node.worker.input(relais_worker::core::Input::Far(round_trip.is_far()));
    }
    if let Some(report) = report {
        let datagram = Bytes::from(codec::encode(codec::FORMAT, &Datagram::Links(report)));
        for peer in connected {
            net.send_datagram(peer, datagram.clone());
        }
    }
}

fn sample_of(stats: &LinkStats) -> Sample {
    Sample {
        to: stats.node,
        round_trip_us: u32::try_from(stats.round_trip.as_micros()).unwrap_or(u32::MAX),
        sent: stats.sent_packets,
        lost: stats.lost_packets,
        has_dialled_in: stats.has_dialled_in,
    }
}

fn find_problems(node: &Node, lasting: &mut LastingProblems) {
    let rows: Vec<NodeRow> = node.ledger.read().nodes().cloned().collect();
    let view = node.election.view();
    let links = node.network.links.read().clone();

    let is_online = |row: &NodeRow| row.node_state == NodeState::Online && view.dispatcher.is_some();
    let is_up = |row: &NodeRow| is_online(row) || is_reported(&links, row.id, &view.voters);
    let up: Vec<NodeRow> = rows.into_iter().filter(is_up).collect();

    *node.network.problems.lock() = lasting.update(node.clock.mono(), problems(&links, &up, &view.voters));
}

/// Stores how much longer leases must be.
pub(crate) async fn extend_leases(node: Arc<Node>) {
    let mut extension = LeaseExtension::default();
    loop {
        node.next_tick(INTERVAL).await;
        let view = node.election.view();
        let links = node.network.links.read().clone();
        let Some(record) = extension.next(node.clock.mono(), &node.ledger.read(), &links, &view.voters) else {
            continue;
        };
        match node.commit_here(vec![record]).await {
            Ok(()) => {
                let extension_ms = node.ledger.read().lease_extension_ms();
                tracing::info!(extension_ms, "adjusted lease durations to match the round-trip times between nodes");
            }
            Err(error) => tracing::debug!(error, "the lease extension was not stored; trying again"),
        }
    }
}
