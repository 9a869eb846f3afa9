//! The certificate of the HTTP API, for all names and addresses at which clients reach it.

use super::{Certificates, NO_VOTER, is_due, on_disk, text};
use crate::cluster::certificate_request::CERTIFICATE_DAYS;
use relais_host::config::StartConfig;
use relais_host::network::ip_addresses;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Control, ControlAnswer};
use relais_transport::identity::{HttpCert, is_reserved};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// The most IP addresses in a certificate.
const ADDRESSES_MAX: usize = 200;
/// The longest wait for the first certificate at the start of a node.
const FIRST_LIMIT: Duration = Duration::from_secs(5);
const FIRST_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the names of the HTTP API of the node `name`: `localhost`, the host's and the node's name, and the hosts of
/// the addresses that the user gave.
pub(crate) fn http_names(config: &StartConfig, name: &str) -> BTreeSet<String> {
    let advertised = config.advertise_http.as_deref().and_then(|url| reqwest::Url::parse(url).ok());
    let advertised = advertised.as_ref().and_then(|url| url.host_str());
    let host = nix::unistd::gethostname().unwrap_or_default();
    let (host, http) = (host.to_string_lossy(), config.http.ip().to_string());
    let names = ["localhost", "127.0.0.1", "::1", name, &host, &http];
    names.into_iter().chain(advertised).filter_map(valid_name).collect()
}

/// Returns a name in the form that certificates have, or `None` if they can't have it.
fn valid_name(name: &str) -> Option<String> {
    if let Ok(ip) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
        return (!ip.is_unspecified()).then(|| ip.to_string());
    }
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    (name.len() <= 253 && name.split('.').all(is_label) && !is_reserved(&name)).then_some(name)
}

impl Certificates {
    /// Renews the certificate of the HTTP API if it ends soon, or if the machine has an address that is not in it.
    pub(super) async fn renew_http(&self) -> Result<(), String> {
        let (identity, now) = (self.identity(), self.node.clock.unix());
        let addresses = ip_addresses().into_iter().take(ADDRESSES_MAX).map(|ip| ip.to_string());
        let wanted: BTreeSet<String> = self.http_names.iter().cloned().chain(addresses).collect();
        let names = &wanted - &self.names_withheld_from(self.node.id);
        let is_good = |http: &HttpCert| {
            names.is_subset(&http.names)
                && !is_due(http.validity, self.node.id, now)
                && identity.ca.has_issued(&http.certificate)
        };
        if self.http.lock().as_ref().is_some_and(is_good) {
            return Ok(());
        }
        let folder = self.node.folders.identity();
        let request = on_disk(&folder, move |folder| HttpCert::request(folder, &names)).await?;
        let certificate = match identity.ca.can_sign() {
            true => self.sign_http(self.node.id, &request)?,
            false => self.request_http(request).await?,
        };
        let issuer = identity.trusted().find(|ca| ca.has_issued(&certificate));
        let issuer = issuer.ok_or("the HTTP API's certificate was not issued by this cluster's CA")?.clone();
        let saved = on_disk(&folder, move |folder| HttpCert::save(folder, certificate.into(), &issuer)).await?;
        tracing::info!(until = %saved.validity.until, names = ?saved.names, "the HTTP API has a new certificate");
        *self.http.lock() = Some(saved);
        Ok(())
    }

    async fn request_http(&self, request: Vec<u8>) -> Result<Vec<u8>, String> {
        let mut refused = NO_VOTER.to_owned();
        for voter in self.voters() {
            match self.ask(voter, &Control::HttpCertificate(request.clone())).await {
                Ok(ControlAnswer::HttpCertificate(certificate)) => return Ok(certificate),
                Ok(_) => {}
                Err(error) => refused = error,
            }
        }
        Err(refused)
    }

    /// Answers another node that asks for a certificate of its HTTP API.
    pub(crate) fn http_reply(&self, from: NodeId, request: &[u8]) -> ControlAnswer {
        match self.sign_http(from, request) {
            Ok(certificate) => ControlAnswer::HttpCertificate(certificate),
            Err(error) => ControlAnswer::Refused(error),
        }
    }

    /// Waits until there is a certificate of the HTTP API. A node that has just joined gets it from a voter.
    pub(crate) async fn wait_for_http(&self) {
        let exists = async {
            while self.http.lock().is_none() {
                tokio::time::sleep(FIRST_INTERVAL).await;
            }
        };
        if tokio::time::timeout(FIRST_LIMIT, exists).await.is_err() {
            tracing::warn!("the HTTP API has no certificate yet; it will get one from a voter");
        }
    }

    fn sign_http(&self, node: NodeId, request: &[u8]) -> Result<Vec<u8>, String> {
        let (withheld, now) = (self.names_withheld_from(node), self.node.clock.unix());
        let certificate = self.identity().ca.certify_http(node, request, &withheld, now, CERTIFICATE_DAYS);
        certificate.map(|certificate| certificate.to_vec()).map_err(text)
    }

    /// A worker-only node gets no certificate for the names of trusted nodes, because it could use that to collect their tokens.
    fn names_withheld_from(&self, node: NodeId) -> BTreeSet<String> {
        let ledger = self.node.ledger.read();
        let is_worker_only = if node == self.node.id { self.node.is_worker_only } else { self.node.distrusts(node) };
        if !is_worker_only {
            return BTreeSet::new();
        }

        let trusted = ledger.nodes().filter(|row| !row.is_worker_only());
        let host = |url: &str| Some(reqwest::Url::parse(url).ok()?.host_str()?.to_owned());
        let names = trusted.flat_map(|row| [host(&row.facts.http), Some(row.name.clone())]).flatten();
        let is_local = |name: &String| name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        names.filter_map(|name| valid_name(&name)).filter(|name| !is_local(name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_certificates_can_have_are_used() {
        for (name, valid) in [
            ("Db-1.Example.COM.", Some("db-1.example.com")),
            ("n_1", Some("n_1")),
            ("[::1]", Some("::1")),
            ("10.0.0.5", Some("10.0.0.5")),
            ("0.0.0.0", None),
            ("", None),
            ("a..b", None),
            ("büro", None),
            ("*.example.com", None),
            ("node-1.cluster.relais", None),
        ] {
            assert_eq!(valid_name(name).as_deref(), valid, "{name}");
        }
    }
}
