//! The links of all nodes: those that this node has measured, and those that the others have reported.

use super::RoundTrip;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::network::Link;
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};

/// The highest loss for which the cluster promises a failover.
pub const LOSS_PERCENT_MAX: u8 = 10;
/// A node repeats its report after this time, in ms. It reports a new or a lost link at once.
const REPORT_INTERVAL_MS: u64 = 2_000;
/// A report counts for this time, in ms. So two in a row may get lost.
const REPORT_VALID_MS: u64 = 8_000;
/// The most links in a report, which must fit into a datagram. Those to the members of the journal are always among them.
const REPORTED_LINKS_MAX: usize = 24;

/// Whether two nodes reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// They have a link that is good enough for a failover.
    Good,
    /// Their link is too slow, or loses too many packets.
    Poor(Link),
    /// They have no link.
    Cut,
    /// Neither has reported.
    Unknown,
}

/// The links of all nodes, as one node knows them.
#[derive(Clone, Debug, Default)]
pub struct Links {
    /// The last report of each node, and when it came. The entry of this node has all its links.
    reports: BTreeMap<NodeId, (Mono, Vec<Link>)>,
    /// The last report of this node, and when it was sent.
    sent: Option<(Mono, Vec<Link>)>,
    /// The last round trip to each node, also after its link is lost. A failover needs that of the dead dispatcher.
    round_trips: BTreeMap<NodeId, RoundTrip>,
}

impl Reach {
    /// Returns the reach over a link, or without one.
    #[must_use]
    pub fn over(link: Option<Link>) -> Self {
        match link {
            None => Self::Cut,
            Some(link) if RoundTrip::of(&link) > RoundTrip::SUPPORTED => Self::Poor(link),
            Some(link) if link.loss_percent > LOSS_PERCENT_MAX => Self::Poor(link),
            Some(_) => Self::Good,
        }
    }
}

impl Links {
    /// Stores the links that this node has measured. Returns the report for the other nodes, if one is due.
    pub fn measured(
        &mut self,
        now: Mono,
        me: NodeId,
        mut links: Vec<Link>,
        members: &BTreeSet<NodeId>,
    ) -> Option<Vec<Link>> {
        self.round_trips.extend(links.iter().map(|link| (link.to, RoundTrip::of(link))));
        self.reports.retain(|_, (at, _)| now.since(*at) < REPORT_VALID_MS);

        links.sort_by_key(|link| (!members.contains(&link.to), link.to));
        let report: Vec<Link> = links.iter().copied().take(REPORTED_LINKS_MAX).collect();
        self.reports.insert(me, (now, links));

        let shape = |link: &Link| (link.to, link.has_dialled_in);
        let is_known = |(at, sent): &(Mono, Vec<Link>)| {
            now.since(*at) < REPORT_INTERVAL_MS && sent.iter().map(shape).eq(report.iter().map(shape))
        };
        if self.sent.as_ref().is_some_and(is_known) {
            return None;
        }
        self.sent = Some((now, report.clone()));
        Some(report)
    }

    /// Stores the report of another node.
    pub fn reported(&mut self, now: Mono, from: NodeId, links: Vec<Link>) {
        self.reports.insert(from, (now, links));
    }

    /// Returns the links of a node; `None` if it has not reported lately.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<&[Link]> {
        self.reports.get(&node).map(|(_, links)| links.as_slice())
    }

    /// Returns the link that `from` has reported to `to`.
    #[must_use]
    pub fn link(&self, from: NodeId, to: NodeId) -> Option<Link> {
        self.of(from)?.iter().copied().find(|link| link.to == to)
    }

    /// Returns whether the report of `from` shows that it has no link to `to`. A full report may have left that link out.
    #[must_use]
    pub fn lacks(&self, from: NodeId, to: NodeId) -> bool {
        self.of(from).is_some_and(|links| links.len() != REPORTED_LINKS_MAX) && self.link(from, to).is_none()
    }

    /// Returns whether two members of the journal reach each other. If their reports differ, the worse one counts.
    #[must_use]
    pub fn between(&self, one: NodeId, other: NodeId) -> Reach {
        let seen_by = |from, to| self.of(from).map(|_| Reach::over(self.link(from, to)));
        match (seen_by(one, other), seen_by(other, one)) {
            (None, None) => Reach::Unknown,
            (Some(Reach::Cut), _) | (_, Some(Reach::Cut)) => Reach::Cut,
            (Some(poor @ Reach::Poor(_)), _) | (_, Some(poor @ Reach::Poor(_))) => poor,
            _ => Reach::Good,
        }
    }

    /// Returns the longest round trip from this node to these nodes, as last measured.
    #[must_use]
    pub fn longest_to<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> RoundTrip {
        nodes.into_iter().filter_map(|node| self.round_trips.get(node)).copied().max().unwrap_or_default()
    }

    /// Returns all links, each with the node that has reported it.
    pub fn all(&self) -> impl Iterator<Item = (NodeId, Link)> {
        self.reports.iter().flat_map(|(from, (_, links))| links.iter().map(|link| (*from, *link)))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a link without loss, which both nodes can dial.
    pub(crate) fn link(to: u32, ms: u32) -> Link {
        Link { to: NodeId(to), round_trip_us: ms * 1_000, loss_percent: 0, has_dialled_in: true }
    }

    /// Returns the links of a cluster in which exactly these pairs are connected, each with its round trip in ms.
    pub(crate) fn connected(pairs: &[(u32, u32, u32)]) -> Links {
        let mut links = Links::default();
        for (one, other, ms) in pairs {
            links.reports.entry(NodeId(*one)).or_default().1.push(link(*other, *ms));
            links.reports.entry(NodeId(*other)).or_default().1.push(link(*one, *ms));
        }
        links
    }

    #[test]
    fn the_worse_end_of_a_link_counts() {
        let mut links = connected(&[(1, 2, 600), (1, 3, 900), (2, 3, 1)]);
        let between = |links: &Links, one, other| links.between(NodeId(one), NodeId(other));
        assert_eq!(between(&links, 1, 2), Reach::Good);
        assert_eq!(between(&links, 1, 3), Reach::Poor(link(3, 900)));
        assert_eq!(between(&links, 4, 5), Reach::Unknown);

        let lossy = Link { loss_percent: 30, ..link(1, 600) };
        links.reported(Mono(0), NodeId(2), vec![lossy]);
        assert_eq!(between(&links, 1, 2), Reach::Poor(lossy));
        assert_eq!(between(&links, 3, 2), Reach::Cut);
    }

    #[test]
    fn a_change_is_reported_at_once_and_the_rest_now_and_then() {
        let mut links = Links::default();
        let mut is_sent = |ms, own: &[Link]| links.measured(Mono(ms), NodeId(1), own.to_vec(), &[].into()).is_some();
        assert!(is_sent(0, &[link(2, 5)]));
        assert!(!is_sent(250, &[link(2, 6)]));
        assert!(is_sent(500, &[link(2, 6), link(3, 6)]));
        assert!(is_sent(500 + REPORT_INTERVAL_MS, &[link(2, 6), link(3, 6)]));
    }

    #[test]
    fn a_report_of_a_large_cluster_has_the_members() {
        let all = (2..300).map(|node| link(node, 1)).collect();
        let report = Links::default().measured(Mono(0), NodeId(1), all, &[NodeId(299)].into()).unwrap();
        assert_eq!((report.len(), report[0].to), (REPORTED_LINKS_MAX, NodeId(299)));
    }

    #[test]
    fn old_reports_are_forgotten_but_not_the_round_trip_to_a_dead_node() {
        let mut links = Links::default();
        links.reported(Mono(0), NodeId(2), vec![link(1, 300)]);
        links.measured(Mono(0), NodeId(1), vec![link(2, 300)], &[].into());
        links.measured(Mono(REPORT_VALID_MS), NodeId(1), Vec::new(), &[].into());
        assert_eq!(links.of(NodeId(2)), None);
        assert_eq!(links.longest_to(&[NodeId(2), NodeId(3)]), RoundTrip::from_ms(300));
    }
}
