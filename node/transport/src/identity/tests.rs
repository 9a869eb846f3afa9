//! Tests of identity files, certificates and tokens.

use super::*;
use relais_protocol::ids::{ClusterId, NodeId};
use relais_protocol::time::UnixMs;
use std::os::unix::fs::PermissionsExt;

const NOW: UnixMs = UnixMs(1_800_000_000_000);
const CLUSTER: ClusterId = ClusterId(0x00ab_cdef);

fn identity(node: u32) -> Identity {
    let ca = ClusterCa::create(CLUSTER, NOW).unwrap();
    let key = NodeKey::generate().unwrap();
    let certificate = ca.admit(CLUSTER, NodeId(node), &key.signing_request().unwrap(), NOW, 30).unwrap();
    Identity::new(ca, certificate, key).unwrap()
}

#[test]
fn an_identity_can_be_saved_and_loaded() {
    let folder = tempfile::tempdir().unwrap();
    let made = identity(7);
    assert!(!Identity::exists(folder.path()));
    made.save(folder.path()).unwrap();
    let read = Identity::load(folder.path()).unwrap();
    assert_eq!((read.cluster, read.node), (CLUSTER, NodeId(7)));
    assert_eq!(read.certificate, made.certificate);
    assert_eq!(read.ca.sha256(), made.ca.sha256());
    assert_eq!(read.key.derive("x"), made.key.derive("x"));
    assert_ne!(read.key.derive("x"), made.key.derive("y"));
    assert!(read.ca.can_sign());
    for file in std::fs::read_dir(folder.path()).unwrap() {
        let file = file.unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{:?}", file.path());
    }
}

#[test]
fn a_restored_cluster_keeps_the_authority() {
    let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let before = identity(1);
    before.save(old.path()).unwrap();
    let mut files = authority_files(old.path()).unwrap();
    files.insert("of-a-later-version.pem".to_owned(), "x".to_owned());
    let cluster = (ClusterId(9), NodeId(4));
    let restored = Identity::restore(new.path(), &files, cluster, NOW).unwrap();
    assert_eq!((restored.cluster, restored.node, restored.ca.sha256()), (cluster.0, cluster.1, before.ca.sha256()));
    assert!(Identity::load(new.path()).unwrap().ca.can_sign() && new.path().join("of-a-later-version.pem").exists());
    std::fs::remove_file(old.path().join(CA_KEY)).unwrap();
    assert!(authority_files(old.path()).is_err(), "this node can't make a backup");
    files.insert("../escaped".to_owned(), "x".to_owned());
    assert!(Identity::restore(new.path(), &files, cluster, NOW).is_err());
}

#[test]
fn a_node_takes_only_the_matching_ca_key() {
    let folder = tempfile::tempdir().unwrap();
    let (made, other) = (identity(1), identity(1));
    let bare = ClusterCa::from_pem(&made.ca.certificate_pem(), None).unwrap();
    let node_key = NodeKey::from_pem(&made.key.to_pem()).unwrap();
    let request = node_key.signing_request().unwrap();
    assert!(matches!(bare.admit(CLUSTER, NodeId(2), &request, NOW, 30), Err(IdentityError::NoCaKey)));
    let worker = Identity::new(bare, made.certificate.clone(), node_key).unwrap();
    worker.save(folder.path()).unwrap();
    assert!(!Identity::load(folder.path()).unwrap().ca.can_sign());
    let wrong = worker.with_cas(&worker.ca_pem(), &other.ca_keys_pem()).unwrap();
    assert!(!wrong.ca.can_sign());
    let voter = worker.with_cas(&worker.ca_pem(), &(other.ca_keys_pem() + &made.ca_keys_pem())).unwrap();
    voter.save(folder.path()).unwrap();
    assert!(Identity::load(folder.path()).unwrap().ca.can_sign());
    worker.save(folder.path()).unwrap();
    assert!(!Identity::load(folder.path()).unwrap().ca.can_sign(), "the key was removed");
}

#[test]
fn one_ca_replaces_another_in_steps() {
    let folder = tempfile::tempdir().unwrap();
    let (own, new) = (identity(5), ClusterCa::create(CLUSTER, NOW).unwrap());
    let stored = |identity: &Identity| {
        identity.save(folder.path()).unwrap();
        Identity::load(folder.path()).unwrap()
    };
    let renewed = new.admit_own(CLUSTER, NodeId(5), &own.key, NOW, 30).unwrap();
    assert!(own.with_certificate(renewed.clone()).is_err(), "its CA is not trusted");
    let both = stored(&own.with_cas(&(own.ca_pem() + &new.certificate_pem()), &new.key_pem().unwrap()).unwrap());
    assert_eq!((both.ca.sha256(), both.trusted().count()), (own.ca.sha256(), 2));
    assert!(both.trusted().all(|ca| ca.can_sign()));
    let next = both.with_cas(&(new.certificate_pem() + &own.ca_pem()), "").unwrap();
    assert_eq!((next.ca.sha256(), next.issuer().sha256()), (new.sha256(), own.ca.sha256()));
    let next = stored(&next.with_certificate(renewed).unwrap());
    assert_eq!(next.issuer().sha256(), new.sha256());
    let last = stored(&next.with_cas(&new.certificate_pem(), "").unwrap());
    assert_eq!((last.trusted().count(), last.ca.sha256()), (1, new.sha256()));
    assert!(last.with_certificate(own.certificate).is_err(), "the CA is no longer trusted");
}

#[test]
fn only_the_certificate_of_the_http_api_has_names_of_a_users_choice() {
    let folder = tempfile::tempdir().unwrap();
    let made = identity(4);
    let request = |names: &[&str]| {
        HttpCert::request(folder.path(), &names.iter().map(|name| (*name).to_owned()).collect()).unwrap()
    };
    let withheld = ["voter.example".to_owned(), "10.9.9.9".to_owned()].into();
    let certify = |names: &[&str]| made.ca.certify_http(made.node, &request(names), &withheld, NOW, 90);
    let without_voter = certify(&["plant.example", "Voter.Example", "10.9.9.9"]).unwrap();
    assert_eq!(ca::names_of_certificate(&without_voter), ["plant.example".to_owned()].into());
    assert!(certify(&["*.example"]).is_err(), "a wildcard would cover the withheld name");
    let names = ["10.0.0.5", "::1", "db-1.example.com", "localhost"];
    let saved = HttpCert::save(folder.path(), certify(&names).unwrap(), &made.ca).unwrap();
    assert_eq!(saved.names.iter().map(String::as_str).collect::<Vec<_>>(), names);
    assert!(saved.validity.includes(NOW) && !saved.validity.includes(UnixMs(NOW.0 + 90 * 86_400_000)));
    assert_eq!(HttpCert::load(folder.path()), Some(saved.clone()));
    assert!(made.ca.has_issued(&saved.certificate));
    assert_eq!(node_of_certificate(&saved.certificate), None);
    let name = server_name(CLUSTER, NodeId(1));
    for reserved in [name.as_str(), "*.RELAIS", "x.relais."] {
        assert!(certify(&["localhost", reserved]).is_err(), "{reserved}");
    }
    assert!(certify(&[]).is_err());
    let elsewhere = tempfile::tempdir().unwrap();
    HttpCert::request(elsewhere.path(), &saved.names).unwrap();
    assert!(HttpCert::save(elsewhere.path(), saved.certificate, &made.ca).is_err(), "it is for another key");
}

#[test]
fn certificates_contain_only_the_node_and_its_cluster() {
    let made = identity(42);
    assert_eq!(node_of_certificate(&made.certificate.0), Some((CLUSTER, NodeId(42))));
    assert_eq!(node_of_certificate(made.ca.certificate()), None);
    assert_eq!(node_of_certificate(b"junk"), None);
    let mut request = made.key.signing_request().unwrap();
    let last = request.len() - 1;
    request[last] ^= 1;
    assert!(made.ca.admit(CLUSTER, NodeId(1), &request, NOW, 30).is_err(), "a forged request");
    assert!(made.ca.admit(CLUSTER, NodeId(1), b"", NOW, 30).is_err());
    let stranger = NodeKey::generate().unwrap();
    let ca = ClusterCa::from_pem(&made.ca.certificate_pem(), None).unwrap();
    assert!(matches!(Identity::new(ca, made.certificate, stranger), Err(IdentityError::Mismatch(_))));
}

#[test]
fn join_tokens_can_be_parsed_and_wrong_ones_are_rejected() {
    let token = JoinToken::create([9; 32], NOW).unwrap();
    let text = token.text();
    assert!(text.starts_with("rl1.") && text.is_ascii() && !text.contains(['=', '+', '/']));
    let before = UnixMs(NOW.0 - 1);
    let read = JoinToken::parse(&format!(" {text}\n"), before).unwrap();
    assert!(read == token && read.secret_hash() == token.secret_hash());
    assert_eq!(JoinToken::parse(&text, NOW), Err(TokenError::Expired { at: NOW, now: NOW }));
    assert!(JoinToken::parse(&text, NOW).unwrap_err().to_string().contains("2027-01-15"));
    assert_eq!(JoinToken::parse("hello", before), Err(TokenError::Format));
    for cut in 4..text.len() {
        assert_eq!(JoinToken::parse(&text[..cut], before), Err(TokenError::Damaged), "cut at {cut}");
    }
    let mut mistyped = text.clone().into_bytes();
    mistyped[20] = if mistyped[20] == b'A' { b'B' } else { b'A' };
    assert_eq!(JoinToken::parse(std::str::from_utf8(&mistyped).unwrap(), before), Err(TokenError::Damaged));
    assert!(!format!("{token:?}").contains(&text[60..70]));
}

#[test]
fn api_tokens_are_unique_and_identified_by_their_hash() {
    let (a, b) = (ApiToken::create().unwrap(), ApiToken::create().unwrap());
    assert!(a.text().starts_with("rlt_") && a.text().len() == 44);
    assert!(a.secret_hash() != b.secret_hash());
    assert!(a.secret_hash() == SecretHash::of(a.text().as_bytes()));
    assert!(!format!("{a:?}").contains(a.text()));
}

#[test]
fn certificates_can_be_read_back_from_pem() {
    let made = identity(3);
    let der = NodeCert::from_pem(&made.certificate.to_pem()).unwrap();
    assert_eq!(der, made.certificate);
    assert!(made.certificate.to_pem().lines().all(|line| line.len() <= 64));
}

#[test]
fn a_certificate_says_whether_its_node_is_worker_only() {
    let (ca, request) =
        (ClusterCa::create(CLUSTER, NOW).unwrap(), NodeKey::generate().unwrap().signing_request().unwrap());
    let worker = ca.admit_worker_only(CLUSTER, NodeId(2), &request, NOW, 30).unwrap();

    assert!(is_worker_only(&worker.0) && !is_worker_only(&ca.admit(CLUSTER, NodeId(2), &request, NOW, 30).unwrap().0));
    assert_eq!(node_of_certificate(&worker.0), Some((CLUSTER, NodeId(2))));
}
