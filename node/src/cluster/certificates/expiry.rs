//! Finds the certificates that should have been replaced by now.

use super::{Certificates, DAY_MS};
use relais_protocol::message::NodeCheckup;
use relais_protocol::time::UnixMs;
use relais_transport::identity::Validity;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// Certificates are usually renewed when a third of their lifetime is left, so half of that is a sign of trouble.
fn is_overdue(validity: Validity, now: UnixMs) -> bool {
    let lifetime_ms = validity.until.since(validity.from);
    validity.until.since(now) < (lifetime_ms / 6).min(20 * DAY_MS)
}

impl Certificates {
    /// Returns the validity of the certificate from `--http-tls`. The file is read each time, because it can be replaced.
    pub(super) fn validity_of_own_file(&self) -> Option<Validity> {
        Validity::of(&CertificateDer::from_pem_file(self.own_file.as_ref()?).ok()?)
    }

    /// Returns the part of this node's checkup that is about certificates.
    pub(crate) fn overdue(&self) -> NodeCheckup {
        let now = self.node.clock.unix();
        let end_if_overdue = |validity: Validity| is_overdue(validity, now).then_some(validity.until);
        let of_node = Validity::of(&self.identity().certificate.0);
        let of_http = self.http.lock().as_ref().map(|http| http.validity);
        NodeCheckup {
            own_certificate_ends: self.validity_of_own_file().and_then(end_if_overdue),
            cluster_certificate_ends: of_node.into_iter().chain(of_http).filter_map(end_if_overdue).min(),
            ..NodeCheckup::default()
        }
    }

    /// Returns when the certificate authority expires.
    pub(crate) fn authority_ends(&self) -> UnixMs {
        Validity::of(self.identity().ca.certificate()).map_or(UnixMs(0), |validity| validity.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_lived_certificate_is_overdue_only_near_its_end() {
        let is_overdue_at = |lifetime_days: u64, hours_left: u64| {
            let until = UnixMs(lifetime_days * DAY_MS);
            is_overdue(Validity { from: UnixMs(0), until }, UnixMs(until.0 - hours_left * 3_600_000))
        };
        assert!(!is_overdue_at(1, 8) && is_overdue_at(1, 3));
        assert!(!is_overdue_at(90, 30 * 24) && is_overdue_at(90, 14 * 24));
        assert!(!is_overdue_at(397, 21 * 24) && is_overdue_at(397, 19 * 24) && is_overdue_at(397, 0));
    }
}
