//! Compares the old form with the texts of version 0.5.0.

use super::*;
use crate::codec::{FORMAT, decode, encode};
use crate::jobs::file::FileHash;
use crate::jobs::spec::{JobOptions, QueueName};

const PAYLOAD: &str = r#"{ "command" : ["]}"], "env": {"TZ": "UTC", "A": 0, "B": 0}}"#;
const OLD_FILES: &str = r#"{"files":[{"path":"a ],\"b","mode":"0755","size":3,"sha256":"HASH"}],"#;
const OLD_REST: &str = r#" "command" : ["]}"], "env": {"TZ": "UTC", "A": "relais-sealed:x", "B": 0}}"#;

fn old_payload() -> String {
    OLD_FILES.replace("HASH", &"ab".repeat(32)) + OLD_REST
}

fn fields() -> Fields<of::JobSpec> {
    let file = JobFile { path: "a ],\"b".into(), mode: 0o755, size: 3, sha256: FileHash([0xab; 32]) };
    Fields::of(field::Files(vec![file])).with(field::Sealed("relais-sealed:x".into()))
}

fn spec(kind: &str, payload: &str, fields: Fields<of::JobSpec>) -> JobSpec {
    let (queue, name) = (QueueName::default(), String::new());
    JobSpec { kind: kind.into(), queue, priority: 50, name, payload: payload.into(), options: None, fields }
}

/// Returns the bytes that version 0.5.0 writes for a job.
fn old_bytes(kind: &str, payload: &str, options: Option<JobOptions>) -> Vec<u8> {
    encode(FORMAT, &(kind, "default", 50_u8, "", payload, options))
}

#[test]
fn an_old_job_is_read_into_fields_and_keeps_its_bytes() {
    let (mut new, old) = (spec("exec", PAYLOAD, fields()), old_bytes("exec", &old_payload(), None));
    assert_eq!(decode(FORMAT, &encode(FORMAT, &new), 999).as_ref(), Ok(&new));
    assert_ne!(encode(FORMAT, &new)[0], FORMAT, "the new form needs added fields");
    assert_eq!(new.input_bytes(), old_payload().len());
    new.use_old_form();
    assert_eq!(encode(FORMAT, &new), old);
    assert_eq!(decode(FORMAT, &old, 999), Ok(new));
}

#[test]
fn payloads_that_only_look_like_the_old_form_stay_as_they_are() {
    let files = OLD_FILES.replace("HASH", &"ab".repeat(32)) + r#""a":1}"#;
    for payload in [files.as_str(), r#"{"env": {"A": "relais-sealed:x", "B": "b"}}"#, r#"["relais-sealed:x"]"#] {
        assert_eq!(decode(FORMAT, &old_bytes("own", payload, None), 999), Ok(spec("own", payload, Fields::default())));
    }
}

#[test]
fn the_secret_of_a_webhook_has_both_forms_also_in_a_follow_up_job() {
    let job = |secret: Option<&str>, fields: Fields<of::Webhook>| {
        let webhook = Webhook { url: "u".into(), secret: secret.map(Into::into), fields };
        let plain = spec("noop", "{}", Fields::default());
        let follows = plain.clone().with_options(JobOptions { notify: Some(webhook), ..JobOptions::default() });
        plain.with_options(JobOptions { on_complete: Some(Box::new(follows)), ..JobOptions::default() })
    };
    let named = Fields::of(field::SecretName("db".into()));
    let sealed = Fields::of(field::Sealed("relais-sealed:x".into()));
    for (text, fields) in [("relais-secret:db", named), ("relais-sealed:x", sealed)] {
        let (mut new, old) = (job(None, fields), encode(FORMAT, &job(Some(text), Fields::default())));
        new.use_old_form();
        assert_eq!((old[0], &encode(FORMAT, &new)), (FORMAT, &old));
        assert_eq!(decode(FORMAT, &old, 999), Ok(new));
    }
}

#[test]
fn a_run_with_files_has_no_old_form() {
    let mut run = spec(crate::workflows::workflow::WORKFLOW, "{}", fields());
    run.fields.remove::<field::Sealed>();
    let mut sent = run.clone();
    sent.use_old_form();
    assert_eq!(decode(FORMAT, &encode(FORMAT, &sent), 999), Ok(run));
}
