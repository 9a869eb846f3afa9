//! Certificates of a user's own authority, and the addresses for which they are.

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::net::IpAddr;
use std::path::Path;

/// A certificate authority.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate.
    pub(crate) pem: String,
}

impl Authority {
    /// Makes a new authority.
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("valid names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // With the same name as its issuer, OpenSSL takes a certificate to be self-signed.
        params.distinguished_name.push(rcgen::DnType::CommonName, "test authority");
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Writes a certificate for all addresses of this machine, and its key.
    pub(crate) fn sign(&self, certificate: &Path, key: &Path) {
        let names = own_addresses().into_iter().map(|address| address.to_string());
        let names: Vec<String> = names.chain(["127.0.0.1", "localhost"].map(str::to_owned)).collect();
        let params = CertificateParams::new(names).expect("valid names");
        let new = KeyPair::generate().expect("a key");
        std::fs::write(key, new.serialize_pem()).expect("a file");
        std::fs::write(certificate, params.signed_by(&new, &self.issuer).expect("a certificate").pem())
            .expect("a file");
    }
}

/// Returns the IPv4 addresses of this machine that other machines could use.
pub(crate) fn own_addresses() -> Vec<IpAddr> {
    let table = std::fs::read_to_string("/proc/net/fib_trie").unwrap_or_default();
    let lines: Vec<&str> = table.lines().collect();
    let local = lines.windows(2).filter(|pair| pair[1].contains("/32 host LOCAL"));
    let addresses = local.filter_map(|pair| pair[0].split_whitespace().last()?.parse::<IpAddr>().ok());
    let mut addresses: Vec<IpAddr> = addresses.filter(|address| !address.is_loopback()).collect();
    addresses.sort();
    addresses.dedup();
    addresses
}
