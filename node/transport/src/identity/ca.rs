//! The cluster's certificate authority, and the keys and certificates of nodes (ECDSA P-256).
//!
//! The only name in a node's certificate is `node-<id>.<cluster id, 32 hex digits>.relais`.

/// The organizational unit in the certificates of worker-only nodes.
const WORKER_ONLY_UNIT: &str = "worker-only";
use super::{IdentityError, sha256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SerialNumber,
    date_time_ymd,
};
use relais_protocol::ids::{ClusterId, NodeId};
use relais_protocol::time::UnixMs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

/// Gateways of every version expect a node to sign their challenge with a P-256 key. rcgen's default is another curve.
const KEY_ALGORITHM: &rcgen::SignatureAlgorithm = &rcgen::PKCS_ECDSA_P256_SHA256;
const DAY_MS: u64 = 86_400_000;
const CA_DAYS: u64 = 3_653;
/// Certificates are valid from a day before their creation, so that nodes whose clock is slow accept them.
const BACKDATED_MS: u64 = DAY_MS;

/// The cluster's certificate authority: its certificate and, on voters, its key.
pub struct ClusterCa {
    certificate: CertificateDer<'static>,
    key: Option<KeyPair>,
}

/// The private key of a node, or of its HTTP API. It is only ever written to the node's own key files.
pub struct NodeKey(KeyPair);

/// A node's certificate (DER), issued by the cluster's CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCert(pub CertificateDer<'static>);

/// The time in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its begin.
    pub from: UnixMs,
    /// Its end.
    pub until: UnixMs,
}

impl Validity {
    /// Returns the validity of a certificate (DER), or `None` if it can't be parsed.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let validity = parse(certificate).ok()?.validity().clone();
        let time = |seconds: i64| UnixMs(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000));
        Some(Self { from: time(validity.not_before.timestamp()), until: time(validity.not_after.timestamp()) })
    }

    /// Returns whether the certificate is valid at `now`.
    #[must_use]
    pub fn includes(&self, now: UnixMs) -> bool {
        (self.from..self.until).contains(&now)
    }
}

impl ClusterCa {
    /// Creates the CA of a new cluster. It is valid for ten years from `now`.
    ///
    /// # Errors
    /// If the system returns no random numbers.
    pub fn create(cluster: ClusterId, now: UnixMs) -> Result<Self, IdentityError> {
        let key = KeyPair::generate_for(KEY_ALGORITHM).map_err(IdentityError::Make)?;
        let mut params = params(&format!("relais cluster {cluster}"), now, CA_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(IdentityError::Make)?;
        Ok(Self { certificate: certificate.into(), key: Some(key) })
    }

    /// Reads the CA from PEM text. Without `key_pem` it can verify certificates, but not issue any.
    ///
    /// # Errors
    /// If the certificate or the key can't be parsed, or they don't match.
    pub fn from_pem(certificate_pem: &str, key_pem: Option<&str>) -> Result<Self, IdentityError> {
        let certificate = CertificateDer::from_pem_slice(certificate_pem.as_bytes())
            .map_err(|e| IdentityError::unreadable("the CA certificate", e))?;
        let spki = public_key_of(&certificate)?;
        let key = key_pem.map(KeyPair::from_pem).transpose().map_err(|e| IdentityError::unreadable("the CA key", e))?;
        if key.as_ref().is_some_and(|key| key.subject_public_key_info() != spki) {
            return Err(IdentityError::Mismatch("the CA key"));
        }
        Ok(Self { certificate, key })
    }

    /// Reads one or two CAs from PEM text. Each gets its key if `keys_pem` contains it; other keys are ignored.
    ///
    /// # Errors
    /// If there is no certificate, or a certificate or a key can't be parsed.
    pub fn both_from_pem(certificates_pem: &str, keys_pem: &str) -> Result<(Self, Option<Self>), IdentityError> {
        let unreadable = |e: &dyn fmt::Display| IdentityError::unreadable("the CA key", e);
        let mut keys = Vec::new();
        for der in PrivatePkcs8KeyDer::pem_slice_iter(keys_pem.as_bytes()) {
            let der = der.map_err(|e| unreadable(&e))?;
            keys.push(KeyPair::try_from(&der).map_err(|e| unreadable(&e))?);
        }
        let mut certificates = CertificateDer::pem_slice_iter(certificates_pem.as_bytes());
        let mut next = || -> Result<Option<Self>, IdentityError> {
            let Some(certificate) = certificates.next() else { return Ok(None) };
            let certificate = certificate.map_err(|e| IdentityError::unreadable("the CA certificate", e))?;
            let spki = public_key_of(&certificate)?;
            let own = keys.iter().position(|key| key.subject_public_key_info() == spki);
            Ok(Some(Self { certificate, key: own.map(|index| keys.swap_remove(index)) }))
        };
        let first = next()?.ok_or_else(|| IdentityError::unreadable("the CA certificate", "none was found"))?;
        Ok((first, next()?))
    }

    /// Returns the certificate (DER).
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Returns the certificate (PEM).
    #[must_use]
    pub fn certificate_pem(&self) -> String {
        certificate_pem(&self.certificate)
    }

    /// Returns the private key (PEM) if this node has it. It may only go into a voter's own key file, or to a new voter
    /// over mutual TLS.
    #[must_use]
    pub fn key_pem(&self) -> Option<String> {
        self.key.as_ref().map(KeyPair::serialize_pem)
    }

    /// Returns whether this node has the CA key.
    #[must_use]
    pub fn can_sign(&self) -> bool {
        self.key.is_some()
    }

    /// Returns the SHA-256 hash of the certificate (DER). Join tokens contain this hash.
    #[must_use]
    pub fn sha256(&self) -> [u8; 32] {
        sha256(&self.certificate)
    }

    /// Returns whether this CA has issued `certificate` (DER), whenever that was.
    #[must_use]
    pub fn has_issued(&self, certificate: &[u8]) -> bool {
        has_issued(&self.certificate, certificate)
    }

    /// Issues a certificate for `node` from a certificate signing request (DER). The signature of the request is
    /// verified. Only the public key is taken from it; all other content is ignored.
    ///
    /// # Errors
    /// If the request can't be parsed or its signature is wrong, or this node has no CA key.
    pub fn admit(
        &self,
        cluster: ClusterId,
        node: NodeId,
        request: &[u8],
        now: UnixMs,
        days: u32,
    ) -> Result<NodeCert, IdentityError> {
        self.issue(node_params(cluster, node, now, days)?, &read_request(request)?.public_key).map(NodeCert)
    }

    /// Like [`ClusterCa::admit`], but the certificate says that the node is worker-only. Its peers then know that even if they
    /// haven't read the ledger yet.
    ///
    /// # Errors
    /// See [`ClusterCa::admit`].
    pub fn admit_worker_only(
        &self,
        cluster: ClusterId,
        node: NodeId,
        request: &[u8],
        now: UnixMs,
        days: u32,
    ) -> Result<NodeCert, IdentityError> {
        let mut params = node_params(cluster, node, now, days)?;
        params.distinguished_name.push(DnType::OrganizationalUnitName, WORKER_ONLY_UNIT);
        self.issue(params, &read_request(request)?.public_key).map(NodeCert)
    }

    /// Issues a certificate for a key of this process.
    ///
    /// # Errors
    /// If this node has no CA key.
    pub fn admit_own(
        &self,
        cluster: ClusterId,
        node: NodeId,
        key: &NodeKey,
        now: UnixMs,
        days: u32,
    ) -> Result<NodeCert, IdentityError> {
        self.issue(node_params(cluster, node, now, days)?, &key.0).map(NodeCert)
    }

    /// Issues a certificate for the HTTP API of `node` from a certificate signing request (DER), with the names in it
    /// except those in `withheld`.
    ///
    /// # Errors
    /// If the request can't be parsed, its signature is wrong, or it has no name or one that belongs to nodes; or if
    /// this node has no CA key.
    pub fn certify_http(
        &self,
        node: NodeId,
        request: &[u8],
        withheld: &BTreeSet<String>,
        now: UnixMs,
        days: u32,
    ) -> Result<CertificateDer<'static>, IdentityError> {
        let request = read_request(request)?;
        let mut names = request.params.subject_alt_names;
        names.retain(|name| match name {
            SanType::DnsName(name) => !withheld.contains(&name.as_str().trim_end_matches('.').to_ascii_lowercase()),
            SanType::IpAddress(ip) => !withheld.contains(&ip.to_canonical().to_string()),
            _ => true,
        });
        let is_allowed = |name: &SanType| match name {
            SanType::DnsName(name) => !is_reserved(name.as_str()) && !name.as_str().contains('*'),
            SanType::IpAddress(_) => true,
            _ => false,
        };
        if names.is_empty() || !names.iter().all(is_allowed) {
            return Err(IdentityError::unreadable(
                "the signing request",
                "it either has no names or includes a name that is not allowed",
            ));
        }
        let mut params = params(&format!("relais HTTP API of node {node}"), now, u64::from(days))?;
        params.subject_alt_names = names;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.issue(params, &request.public_key)
    }

    fn issue(
        &self,
        mut params: CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<CertificateDer<'static>, IdentityError> {
        let ca_key = self.key.as_ref().ok_or(IdentityError::NoCaKey)?;
        let issuer = Issuer::from_ca_cert_der(&self.certificate, ca_key).map_err(IdentityError::Make)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        params.signed_by(key, &issuer).map(Into::into).map_err(IdentityError::Make)
    }
}

impl NodeKey {
    /// Creates a new key.
    ///
    /// # Errors
    /// If the system returns no random numbers.
    pub fn generate() -> Result<Self, IdentityError> {
        KeyPair::generate_for(KEY_ALGORITHM).map(Self).map_err(IdentityError::Make)
    }

    /// Reads a key from PEM (PKCS #8).
    ///
    /// # Errors
    /// If the text is not a valid key.
    pub fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        KeyPair::from_pem(pem).map(Self).map_err(|e| IdentityError::unreadable("the node key", e))
    }

    /// Returns the private key (PEM).
    #[must_use]
    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }

    /// Creates a certificate signing request (DER): the public key, signed with the private key as proof of possession.
    ///
    /// # Errors
    /// If signing fails.
    pub fn signing_request(&self) -> Result<Vec<u8>, IdentityError> {
        self.signing_request_for(Vec::new())
    }

    /// Creates a certificate signing request (DER) with names, which are DNS names and IP addresses.
    ///
    /// # Errors
    /// If a name is not ASCII, or signing fails.
    pub fn signing_request_for(&self, names: Vec<String>) -> Result<Vec<u8>, IdentityError> {
        let mut params = CertificateParams::new(names).map_err(IdentityError::Make)?;
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&self.0).map_err(IdentityError::Make)?;
        Ok(request.der().to_vec())
    }

    /// Returns whether `certificate` (DER) was issued for this key.
    #[must_use]
    pub fn belongs_to(&self, certificate: &[u8]) -> bool {
        public_key_of(certificate).is_ok_and(|spki| spki == self.0.subject_public_key_info())
    }

    /// Returns the private key in the form that rustls needs.
    #[must_use]
    pub fn to_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.0.serialize_der()))
    }

    /// Derives 32 bytes from the key and `purpose`. The result is the same after a restart, and does not reveal the
    /// key.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, self.0.serialized_der());
        let mut out = [0; 32];
        out.copy_from_slice(aws_lc_rs::hmac::sign(&key, purpose.as_bytes()).as_ref());
        out
    }
}

impl NodeCert {
    /// Reads a certificate from PEM.
    ///
    /// # Errors
    /// If the text is not a valid certificate.
    pub fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        CertificateDer::from_pem_slice(pem.as_bytes())
            .map(Self)
            .map_err(|e| IdentityError::unreadable("the node certificate", e))
    }

    /// Returns the certificate (PEM).
    #[must_use]
    pub fn to_pem(&self) -> String {
        certificate_pem(&self.0)
    }
}

impl fmt::Debug for ClusterCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterCa").field("can_sign", &self.can_sign()).finish_non_exhaustive()
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(secret)")
    }
}

/// Returns the parameters that all certificates share: the name, a random serial number, and the validity.
fn params(common_name: &str, now: UnixMs, days: u64) -> Result<CertificateParams, IdentityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let mut serial = relais_host::entropy::secret_bytes::<16>()?;
    serial[0] &= 0x7f;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_millis(now.0.saturating_sub(BACKDATED_MS));
    params.not_after = epoch + Duration::from_millis(now.plus(days * DAY_MS).0);
    Ok(params)
}

fn node_params(cluster: ClusterId, node: NodeId, now: UnixMs, days: u32) -> Result<CertificateParams, IdentityError> {
    let mut params = params(&format!("relais node {node}"), now, u64::from(days))?;
    let san = server_name(cluster, node).try_into().map_err(IdentityError::Make)?;
    params.subject_alt_names = vec![SanType::DnsName(san)];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// Returns whether a certificate (DER) was issued to a worker-only node.
pub(crate) fn is_worker_only(certificate: &[u8]) -> bool {
    let Ok(parsed) = parse(certificate) else { return false };
    parsed.subject().iter_organizational_unit().any(|unit| unit.as_str().is_ok_and(|unit| unit == WORKER_ONLY_UNIT))
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, IdentityError> {
    x509_parser::parse_x509_certificate(certificate)
        .map(|(_, parsed)| parsed)
        .map_err(|e| IdentityError::unreadable("the certificate", e))
}

/// Returns whether the owner of the certificate `ca` (DER) has issued `certificate` (DER), whenever that was.
pub(crate) fn has_issued(ca: &[u8], certificate: &[u8]) -> bool {
    let (Ok(ca), Ok(certificate)) = (parse(ca), parse(certificate)) else { return false };
    certificate.verify_signature(Some(ca.public_key())).is_ok()
}

/// Returns the public key (DER, with its algorithm) in a certificate (DER).
///
/// # Errors
/// If the certificate can't be parsed.
pub fn public_key_of(certificate: &[u8]) -> Result<Vec<u8>, IdentityError> {
    parse(certificate).map(|parsed| parsed.public_key().raw.to_vec())
}

/// Reads a signing request and verifies its signature.
fn read_request(request: &[u8]) -> Result<CertificateSigningRequestParams, IdentityError> {
    CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(request))
        .map_err(|e| IdentityError::unreadable("the signing request", e))
}

/// Returns the certificate (DER) in PEM.
pub(super) fn certificate_pem(certificate: &[u8]) -> String {
    pem("CERTIFICATE", certificate)
}

fn pem(label: &str, der: &[u8]) -> String {
    const LINE: usize = 48;
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in der.chunks(LINE) {
        text.push_str(&STANDARD.encode(line));
        text.push('\n');
    }
    text + &format!("-----END {label}-----\n")
}

/// Returns the DNS name in the certificate of `node`. Clients use it as the TLS server name.
#[must_use]
pub fn server_name(cluster: ClusterId, node: NodeId) -> String {
    format!("node-{node}.{cluster}.relais")
}

/// Returns the cluster and the node that a certificate (DER) was issued for, or `None` if it has no such name or
/// several names. It does not verify the signature; TLS does that.
#[must_use]
pub fn node_of_certificate(der: &[u8]) -> Option<(ClusterId, NodeId)> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let names = &certificate.subject_alternative_name().ok()??.value.general_names;
    match names.as_slice() {
        [GeneralName::DNSName(name)] => parse_server_name(name),
        _ => None,
    }
}

/// Returns whether a name may only be in certificates of nodes. With a certificate for such a name, even with a wildcard,
/// the HTTP API could pass for a node.
#[must_use]
pub fn is_reserved(name: &str) -> bool {
    name.trim_end_matches('.').to_ascii_lowercase().ends_with(".relais")
}

/// Returns the DNS names and IP addresses in a certificate (DER).
pub(super) fn names_of_certificate(der: &[u8]) -> BTreeSet<String> {
    let Ok(certificate) = parse(der) else { return BTreeSet::new() };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return BTreeSet::new() };
    let name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|ip| IpAddr::from(ip).to_string()),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(|ip| IpAddr::from(ip).to_string()),
        },
        _ => None,
    };
    names.value.general_names.iter().filter_map(name).collect()
}

fn parse_server_name(name: &str) -> Option<(ClusterId, NodeId)> {
    let rest = name.strip_prefix("node-")?.strip_suffix(".relais")?;
    let (node, cluster) = rest.split_once('.')?;
    let node = NodeId(node.parse().ok()?);
    let cluster = ClusterId(u128::from_str_radix(cluster, 16).ok()?);
    // Accepts only the canonical spelling.
    (server_name(cluster, node) == name).then_some((cluster, node))
}
