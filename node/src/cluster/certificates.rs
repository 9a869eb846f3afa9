//! Keeps the certificates of this node valid: its own, and that of its HTTP API.
//!
//! ```text
//!                          ┌─ this node has the CA's key ────────────► it signs
//!   a third is left, or ──►├─ it is connected to a voter ──request───► the voter signs
//!   it has expired         └─ its certificate is refused ──join call─► a voter checks its key, and signs
//! ```
//!
//! The node's key stays the same: the cluster knows the node by it.

mod authority;
mod expiry;
mod http;

pub(crate) use http::http_names;

use crate::base::client::DispatcherClient;
use crate::base::clocks::Clocks;
use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::cluster::addresses::resolve_all;
use crate::cluster::certificate_request::{CERTIFICATE_DAYS, JoinReply, JoinRequest};
use parking_lot::Mutex;
use relais_api::exposition::Page;
use relais_protocol::codec;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Control, ControlAnswer, NodeCertificates};
use relais_protocol::time::{Mono, UnixMs};
use relais_transport::JOIN_ANSWER_BYTES_MAX;
use relais_transport::JoinServer;
use relais_transport::identity::{HttpCert, Identity, IdentityError, NodeCert, Validity};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Keeps the certificates of this node valid.
pub(crate) struct Certificates {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    clocks: Arc<Clocks>,
    replica: Arc<Replica>,
    /// The names of the HTTP API, without the IP addresses of the machine.
    http_names: BTreeSet<String>,
    /// The certificate from `--http-tls`, which the HTTP API serves instead of the cluster's.
    own_file: Option<PathBuf>,
    /// The certificate of the HTTP API.
    http: Mutex<Option<HttpCert>>,
    retries: Mutex<Retries>,
    /// Held while the identity is changed.
    change: tokio::sync::Mutex<()>,
    /// Held while the dispatcher changes the state of the CA's replacement.
    rotation: tokio::sync::Mutex<()>,
}

/// Interval between checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time for a voter to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The first and the longest pause after a failed request, in ms.
const PAUSE_MIN_MS: u64 = 2_000;
const PAUSE_MAX_MS: u64 = 5 * 60_000;
/// Why there is no new certificate, if no voter has refused it.
const NO_VOTER: &str = "no voter can be reached";
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Node `n` renews its certificate `n` hours later than node 0, modulo this number.
const SPREAD_HOURS: u64 = 72;

/// When other nodes may be asked again.
#[derive(Debug, Default)]
struct Retries {
    next_at: Mono,
    pause_ms: u64,
}

impl Retries {
    fn failed(&mut self, now: Mono) {
        self.pause_ms = (self.pause_ms * 2).clamp(PAUSE_MIN_MS, PAUSE_MAX_MS);
        self.next_at = now.plus(self.pause_ms);
    }
}

/// Returns whether to renew a certificate: when a third of its time is left, or it is not valid. Each node waits for
/// another number of hours, so that they don't all renew at once.
fn is_due(validity: Validity, node: NodeId, now: UnixMs) -> bool {
    let wait = u64::from(node.0) % SPREAD_HOURS * HOUR_MS;
    let third = validity.until.since(validity.from) / 3;
    !validity.includes(now) || validity.until.since(now) <= third.saturating_sub(wait)
}

impl Certificates {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(
        node: Arc<Node>,
        client: Arc<DispatcherClient>,
        clocks: Arc<Clocks>,
        replica: Arc<Replica>,
        http_names: BTreeSet<String>,
        own_file: Option<PathBuf>,
    ) -> Arc<Self> {
        let http = Mutex::new(HttpCert::load(&node.folders.identity()));
        Arc::new(Self {
            node,
            client,
            clocks,
            replica,
            http_names,
            own_file,
            http,
            retries: Mutex::default(),
            change: tokio::sync::Mutex::default(),
            rotation: tokio::sync::Mutex::default(),
        })
    }

    /// Checks the certificates and the CAs, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            if let Err(error) = self.update_cas().await {
                tracing::debug!(error, "the certificate authorities are not up to date");
            }
            self.renew().await;
            self.continue_rotation().await;
            // A node that has just joined gets its certificate for HTTP as soon as it is connected to a voter.
            let is_new = self.http.lock().is_none();
            if is_new { self.node.next_tick(INTERVAL).await } else { self.node.next_check(INTERVAL).await }
        }
    }

    /// Renews the certificates that need it. If this node has the CA's key, they are valid afterwards, also while no
    /// other node can be reached.
    pub(crate) async fn renew(&self) {
        let can_sign = self.identity().ca.can_sign();
        let may_ask = self.retries.lock().next_at <= self.node.clock.mono();
        if !can_sign && !may_ask || self.clocks.why_own_is_wrong().is_some() {
            return;
        }
        // While other nodes accept its certificate, a node can wait until it is connected.
        let is_served = || can_sign || !self.voters().is_empty();
        let own = if is_served() || !self.is_accepted() { self.renew_own().await } else { Ok(()) };
        let http = if is_served() { self.renew_http().await } else { Ok(()) };
        let mut retries = self.retries.lock();
        match own.and(http) {
            Ok(()) => *retries = Retries::default(),
            Err(error) => {
                retries.failed(self.node.clock.mono());
                tracing::warn!(error, "could not renew one of this node's certificates; trying again");
            }
        }
    }

    /// Returns whether the certificate is valid, and was issued by the current CA.
    fn is_accepted(&self) -> bool {
        let identity = self.identity();
        let validity = Validity::of(&identity.certificate.0);
        validity.is_some_and(|validity| validity.includes(self.node.clock.unix()))
            && identity.ca.has_issued(&identity.certificate.0)
    }

    fn identity(&self) -> Identity {
        self.node.identity.read().clone()
    }

    async fn renew_own(&self) -> Result<(), String> {
        let (identity, now) = (self.identity(), self.node.clock.unix());
        let validity = Validity::of(&identity.certificate.0).ok_or("the node's certificate can't be read")?;
        // Version 0.1.0 and a restore make certificates for ten years.
        let is_long = validity.until.since(validity.from) > 2 * u64::from(CERTIFICATE_DAYS) * DAY_MS;
        let is_too_long = is_long && self.node.ledger.read().cluster().is_some();
        let is_current = identity.ca.has_issued(&identity.certificate.0);
        if is_current && !is_too_long && !is_due(validity, self.node.id, now) {
            return Ok(());
        }
        let certificate = match identity.ca.can_sign() {
            true => identity
                .ca
                .admit_own(identity.cluster, identity.node, &identity.key, now, CERTIFICATE_DAYS)
                .map_err(text)?,
            false => self.request(&identity).await?,
        };
        let new = Validity::of(&certificate.0).filter(|new| new.includes(now) && *new != validity);
        let new = new
            .ok_or("the new certificate is not currently valid; check the clocks on this machine and on the voters")?;
        self.change_identity(|identity| identity.with_certificate(certificate)).await?;
        tracing::info!(until = %new.until, "this node has a new certificate");
        Ok(())
    }

    /// Asks the voters for a new certificate, one after the other. The old one, which may have expired, and the key prove
    /// which node this is.
    async fn request(&self, identity: &Identity) -> Result<NodeCert, String> {
        let request = JoinRequest {
            secret: identity.certificate.0.to_vec(),
            name: self.node.name.clone(),
            signing_request: identity.key.signing_request().map_err(text)?,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            fields: Default::default(),
        };
        let request = codec::encode(codec::FORMAT, &request);
        let mut refused = NO_VOTER.to_owned();
        for voter in self.voters() {
            match self.ask(voter, &Control::Admit(request.clone())).await {
                Ok(ControlAnswer::Admitted(reply)) => match certificate_of(&reply) {
                    Ok(certificate) => return Ok(certificate),
                    Err(reason) => refused = reason,
                },
                Ok(_) => {}
                Err(error) => refused = error,
            }
        }
        if self.is_accepted() {
            return Err(refused);
        }
        for addr in self.join_servers().await {
            for ca in identity.trusted() {
                match relais_transport::join(addr.clone(), ca.sha256(), request.clone().into(), &self.node.clock).await
                {
                    Ok(answer) => match certificate_of(&answer.answer) {
                        Ok(certificate) => return Ok(certificate),
                        Err(reason) => refused = reason,
                    },
                    Err(error) => tracing::debug!(%addr, %error, "could not get a new certificate from this address"),
                }
            }
        }
        Err(refused)
    }

    async fn join_servers(&self) -> Vec<JoinServer> {
        if let Some(url) = self.node.gateway_url() {
            return vec![JoinServer::Https(url.to_owned())];
        }

        let addresses: Vec<_> = self.node.addresses.read().others().cloned().collect();
        let join = self.node.addresses.read().join().map(str::to_owned);
        let hosts = join.into_iter().chain(addresses.iter().filter_map(|address| address.host.clone())).collect();
        let resolved = resolve_all(hosts).await;
        resolved.into_iter().chain(addresses.iter().map(|address| address.addr)).map(JoinServer::Udp).collect()
    }

    /// Returns the connected voters.
    fn voters(&self) -> Vec<NodeId> {
        let Some(net) = self.node.transport() else { return Vec::new() };
        let view = self.node.election.view();
        let can_answer = |voter: &NodeId| net.peer(*voter).is_some();
        let mut voters: Vec<NodeId> = view.voters.iter().copied().filter(can_answer).collect();
        // Each node begins with another voter.
        let first = self.node.id.0 as usize % voters.len().max(1);
        voters.rotate_left(first);
        voters
    }

    async fn ask(&self, voter: NodeId, request: &Control) -> Result<ControlAnswer, String> {
        match self.node.control(voter, request, ANSWER_LIMIT).await.map_err(text)? {
            ControlAnswer::Refused(reason) => Err(reason),
            answer => Ok(answer),
        }
    }

    /// Changes the identity, saves it, and uses it for new connections.
    async fn change_identity(
        &self,
        change: impl FnOnce(&Identity) -> Result<Identity, IdentityError>,
    ) -> Result<(), String> {
        let _guard = self.change.lock().await;
        let identity = change(&self.identity()).map_err(text)?;
        let saved = identity.clone();
        on_disk(&self.node.folders.identity(), move |folder| saved.save(folder)).await?;
        *self.node.identity.write() = identity.clone();
        match self.node.transport() {
            Some(net) => net.set_identity(&identity).map_err(text),
            None => Ok(()),
        }
    }

    /// Returns the state of this node's certificates.
    pub(crate) fn own(&self) -> NodeCertificates {
        let identity = self.identity();
        let issuer = |certificate: &[u8]| {
            let issuer = identity.trusted().find(|ca| ca.has_issued(certificate));
            issuer.map_or([0; 32], |ca| ca.sha256())
        };
        let until = Validity::of(&identity.certificate.0).map_or(UnixMs(0), |validity| validity.until);
        // The issuer is always that of the cluster's certificate, since a rotation of the CA waits for it.
        let served = self.validity_of_own_file();
        NodeCertificates {
            node: (until, issuer(&identity.certificate.0)),
            http: self
                .http
                .lock()
                .as_ref()
                .map(|http| (served.unwrap_or(http.validity).until, issuer(&http.certificate))),
            trusted: identity.trusted().map(|ca| ca.sha256()).collect(),
            keys: identity.trusted().filter(|ca| ca.can_sign()).map(|ca| ca.sha256()).collect(),
        }
    }

    /// Adds the metrics of this node's certificates.
    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let (own, ca) = (self.own(), self.authority_ends());
        let all = [("node", Some(own.node.0)), ("http", own.http.map(|(until, _)| until)), ("authority", Some(ca))];
        let help = "Expiry time of the node, HTTP API and cluster CA certificates, in seconds since the Unix epoch.";
        page.gauges("relais_certificate_expiry_time_seconds", help, |row| {
            for (certificate, until) in all.into_iter().filter_map(|(name, until)| Some((name, until?))) {
                row(&[("certificate", certificate)], until.0 as f64 / 1_000.0);
            }
        });
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Reads or writes files of the identity folder.
async fn on_disk<T: Send + 'static>(
    folder: &Path,
    work: impl FnOnce(&Path) -> Result<T, IdentityError> + Send + 'static,
) -> Result<T, String> {
    let folder = folder.to_owned();
    tokio::task::spawn_blocking(move || work(&folder)).await.map_err(text)?.map_err(text)
}

fn certificate_of(reply: &[u8]) -> Result<NodeCert, String> {
    match codec::decode(codec::FORMAT, reply, JOIN_ANSWER_BYTES_MAX).map_err(text)? {
        JoinReply::Admitted { certificate, .. } => NodeCert::from_pem(&certificate).map_err(text),
        JoinReply::Refused(reason) | JoinReply::Unavailable(reason) => Err(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_renew_when_a_third_is_left_each_at_another_time() {
        let validity = Validity { from: UnixMs(DAY_MS), until: UnixMs(91 * DAY_MS) };
        let due =
            |node: u32, day: u64, hour: u64| is_due(validity, NodeId(node), UnixMs(day * DAY_MS + hour * HOUR_MS));
        assert!(!due(0, 60, 23) && due(0, 61, 0));
        assert!(!due(30, 62, 5) && due(30, 62, 6));
        assert!(due(71, 64, 0), "the last ones have four weeks left");
        assert!(due(0, 0, 23) && due(0, 91, 0) && due(50, 400, 0), "it is not valid");
    }

    #[test]
    fn pauses_between_requests_grow() {
        let mut retries = Retries::default();
        let pauses: Vec<u64> = (0..9)
            .map(|_| {
                retries.failed(Mono(0));
                retries.next_at.0
            })
            .collect();
        assert_eq!(pauses, [2_000, 4_000, 8_000, 16_000, 32_000, 64_000, 128_000, 256_000, 300_000]);
    }
}
