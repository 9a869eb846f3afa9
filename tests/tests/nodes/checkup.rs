//! The dispatcher reports the problems that would stop work later.

use super::certificates::SharedClock;
use crate::jobs::alert_list::{await_alerts, await_message, listen};
use crate::jobs::workflows::{get, send, write};
use rcgen::{CertificateParams, KeyPair};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

#[test]
#[expect(clippy::disallowed_methods, reason = "the certificate has to exist before the cluster and its clock")]
fn an_expired_certificate_a_token_in_use_and_a_forgotten_pause_are_reported_until_they_are_fixed() {
    let folder = tempfile::tempdir().unwrap();
    let [certificate_file, key_file] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name));
    let key = KeyPair::generate().unwrap();
    std::fs::write(&key_file, key.serialize_pem()).unwrap();
    let issue_for = |days: u64| {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_before = SystemTime::now().into();
        params.not_after = (SystemTime::now() + Duration::from_hours(24 * days)).into();
        std::fs::write(&certificate_file, params.self_signed(&key).unwrap().pem()).unwrap();
    };
    issue_for(20);

    let clock = SharedClock::new();
    let mut env = clock.env(2);
    env.push((1, "RELAIS_HTTP_TLS", format!("{},{}", certificate_file.display(), key_file.display())));
    let mut cluster = Cluster::start(2, Options { env, ..Options::default() });
    let receiver = listen(&cluster);
    let job = json!({"kind": "noop", "payload": {}, "queue": "mail"});
    send(&cluster, "POST", "queues/mail:pause", &json!({}));
    send(&cluster, "POST", "jobs", &job);

    let admin = send(&cluster, "POST", "tokens", &json!({"role": "admin", "name": "ops"}));
    let use_token = |cluster: &mut Cluster, token: &Value| {
        cluster.nodes.iter_mut().for_each(|node| node.token = token["token"].as_str().map(str::to_owned));
    };
    use_token(&mut cluster, &admin);
    let [used, _unused] = ["ci", "forgotten"]
        .map(|name| send(&cluster, "POST", "tokens", &json!({"role": "read", "name": name, "ttl": "30d"})));

    clock.set(25);
    use_token(&mut cluster, &used);
    let alerts = await_alerts(&cluster, 3);
    let errors = Vec::from_iter(alerts.iter().map(|alert| alert["error"].as_str().unwrap())).join("\n");
    for words in ["`http_tls` expired at", "the token `ci` is in use", "relais queues resume mail"] {
        assert!(errors.contains(words), "{errors}");
    }
    await_message(&cluster, &receiver, "n2", "late");

    use_token(&mut cluster, &admin);
    let token_file = write(&cluster, "token", admin["token"].as_str().unwrap());
    let doctor = cluster.nodes[0].relais(&["doctor", "--token-file", &token_file]);
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("`http_tls` expired at"), "{doctor:?}");

    issue_for(400);
    send(&cluster, "DELETE", &format!("tokens/{}", used["id"].as_str().unwrap()), &Value::Null);
    send(&cluster, "POST", "queues/mail:resume", &json!({}));
    await_message(&cluster, &receiver, "n2", "recovered");
    assert_eq!(get(&cluster, "alerts")["total"], 0);
}
