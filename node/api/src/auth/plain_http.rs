//! Unencrypted requests from other machines. They are served and reported, or refused after
//! `relais cluster set plain_http=refuse`. Requests from this machine are not concerned: nobody else can read them.

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long a machine is reported after its last unencrypted request. It is logged again if it sends another one after
/// that.
const REPORT_TIME: Duration = Duration::from_secs(24 * 3_600);
/// The maximum number of machines in the table.
const MACHINES_MAX: usize = 256;
/// The maximum number of machines that a warning names.
const NAMED_MAX: usize = 3;

/// The machines that have sent unencrypted requests, with the time of the last one.
#[derive(Default)]
pub(crate) struct PlainClients(HashMap<IpAddr, Instant>);

impl PlainClients {
    /// Records a request. Returns whether the machine is a new one.
    fn record(&mut self, peer: IpAddr, now: Instant) -> bool {
        if let Some(last) = self.0.get_mut(&peer) {
            return now.duration_since(std::mem::replace(last, now)) >= REPORT_TIME;
        }
        if self.0.len() >= MACHINES_MAX {
            self.0.retain(|_, last| now.duration_since(*last) < REPORT_TIME);
        }
        let has_space = self.0.len() < MACHINES_MAX;
        if has_space {
            self.0.insert(peer, now);
        }
        has_space
    }

    /// The warning for the operator, if there were such requests lately. `node` is the name of this node.
    pub(crate) fn warning(&self, node: &str, now: Instant) -> Option<String> {
        let recent = self.0.iter().filter(|(_, last)| now.duration_since(**last) < REPORT_TIME);
        let mut machines: Vec<IpAddr> = recent.map(|(peer, _)| *peer).collect();
        machines.sort();
        let mut names: Vec<String> = machines.iter().take(NAMED_MAX).map(IpAddr::to_string).collect();
        if machines.len() > NAMED_MAX {
            names.push(format!("{} more", machines.len() - NAMED_MAX));
        }
        (!names.is_empty()).then(|| {
            format!(
                "node `{node}` is receiving unencrypted requests from {}; switch those clients to https:// (`relais login` \
                 saves the address and CA), then block plain HTTP with `relais cluster set plain_http=refuse`",
                names.join(", ")
            )
        })
    }
}

/// Refuses an unencrypted request from another machine if the cluster wants that, and otherwise remembers it. `host` is
/// the address that the client uses.
pub(crate) fn check_plain_http(api: &Api, peer: IpAddr, host: &str) -> Result<(), Problem> {
    let peer = peer.to_canonical();
    if peer.is_loopback() {
        return Ok(());
    }
    if api.backend.ledger().settings().refuse_plain_http {
        let detail = format!(
            "this cluster requires HTTPS for requests from other machines (`plain_http` is set to `refuse`). Use \
             https://{host}; `relais login {host}` saves this address and the cluster's CA certificate"
        );
        return Err(Problem::new(ProblemKind::HttpsRequired, detail));
    }
    if api.plain_clients.lock().record(peer, Instant::now()) {
        tracing::warn!(%peer, "another machine is sending unencrypted requests, which exposes its API token on the network; it \
            should use https://");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[tokio::test]
    async fn machines_are_reported_for_a_day() {
        let (mut clients, start) = (PlainClients::default(), Instant::now());
        assert_eq!(clients.warning("n1", start), None);
        let machine = |n: u32| IpAddr::V4(Ipv4Addr::from(0x0a00_0000 + n));
        assert!(clients.record(machine(1), start) && !clients.record(machine(1), start + REPORT_TIME / 2));
        let warning = clients.warning("n1", start + REPORT_TIME).expect("a warning");
        let expected = "node `n1` is receiving unencrypted requests from 10.0.0.1; switch those clients to https://";
        assert!(warning.starts_with(expected), "{warning}");
        assert_eq!(clients.warning("n1", start + REPORT_TIME * 2), None);
        assert!(clients.record(machine(1), start + REPORT_TIME * 2), "it is logged again");
    }

    #[tokio::test]
    async fn the_table_is_bounded() {
        let (mut clients, now) = (PlainClients::default(), Instant::now());
        for n in 0..MACHINES_MAX as u32 + 50 {
            clients.record(Ipv4Addr::from(n).into(), now);
        }
        assert_eq!(clients.0.len(), MACHINES_MAX);
        assert!(clients.warning("n1", now).expect("a warning").contains("0.0.0.0, 0.0.0.1, 0.0.0.2, 253 more;"));
        assert!(clients.record(Ipv4Addr::BROADCAST.into(), now + REPORT_TIME), "old rows make room");
    }
}
