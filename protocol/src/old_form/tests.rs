//! Compares the old form with the texts of version 0.5.0.

use super::*;
use crate::codec::{FORMAT, decode, encode, feature_of};
use crate::file::FileHash;
use crate::ids::{Fence, JobId};
use crate::spec::{JobOptions, OnDisconnect, QueueName};

const PAYLOAD: &str = r#"{ "command" : ["]}"], "env": {"TZ": "UTC", "A": 0, "B": 0}}"#;
const OLD_FILES: &str = r#"{"files":[{"path":"a ],\"b","mode":"0755","size":3,"sha256":"HASH"}],"#;
const OLD_REST: &str = r#" "command" : ["]}"], "env": {"TZ": "UTC", "A": "relais-sealed:x", "B": 0}}"#;
const LIMITED: Limits = Limits { cpu_millis: 500, memory_bytes: 9 };
const OLD_LIMITS: &str = r#"{"limits":{"cpu_millis":500,"memory_bytes":9},"#;

fn old_payload() -> String {
    OLD_FILES.replace("HASH", &"ab".repeat(32)) + OLD_REST
}

fn fields<H: Holder>() -> Fields<H>
where
    field::Files: FieldOf<H>,
    field::Sealed: FieldOf<H>,
{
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

fn order(kind: &str, payload: &str, fields: Fields<of::StartOrder>) -> StartOrder {
    let (job, fence, kind, payload, on_disconnect) =
        (JobId(1), Fence(2), kind.into(), payload.into(), OnDisconnect::Stop);
    StartOrder {
        job,
        fence,
        kind,
        payload,
        timeout_ms: None,
        on_disconnect,
        slots: 1,
        origin: None,
        traced: None,
        fields,
    }
}

#[test]
fn an_old_job_is_read_into_fields_and_keeps_its_bytes() {
    let (mut new, old) = (spec("exec", PAYLOAD, fields()), old_bytes("exec", &old_payload(), None));
    assert_eq!(decode(FORMAT, &encode(FORMAT, &new), 999).as_ref(), Ok(&new));
    assert!(feature_of(&new).is_some());
    assert_eq!(new.input_bytes(), old_payload().len());
    new.use_old_form();
    assert_eq!((feature_of(&new), &encode(FORMAT, &new)), (None, &old));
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
fn an_old_order_has_the_limits_in_front_of_the_files() {
    let mut new = order("exec", PAYLOAD, fields());
    new.fields.set(field::Limits(LIMITED));
    assert_eq!(decode(FORMAT, &encode(FORMAT, &new), 999).as_ref(), Ok(&new));
    let old = encode(FORMAT, &order("exec", &(OLD_LIMITS.to_owned() + &old_payload()[1..]), Fields::default()));
    assert_eq!(decode(FORMAT, &old, 999), Ok(new));
}

#[test]
fn the_input_of_an_attempt_is_read_in_both_forms() {
    let input = |payload: &str, fields| AttemptInput {
        payload: Some(Plaintext(payload.into())),
        fields,
        ..AttemptInput::default()
    };
    let limits = || Fields::of(field::Limits(LIMITED));
    let old_copy = OLD_LIMITS.to_owned() + r#""command":["/proc/self/exe","__copy"],"stdin":"{\"Test\":1}"}"#;
    let (new, old) = (input(r#"{"Test":1}"#, limits()), input(&old_copy, Fields::default()));
    assert_eq!([old.in_new_form(COPY), new.clone().in_new_form(COPY)], [new.clone(), new]);

    let old = input(&(OLD_LIMITS.to_owned() + r#""command":["a"]}"#), Fields::default());
    assert_eq!(old.clone().in_new_form("exec"), input(r#"{"command":["a"]}"#, limits()));
    assert_eq!(old.clone().in_new_form("own"), old);
}

#[test]
fn a_run_with_files_has_no_old_form() {
    let mut run = spec(crate::workflow::WORKFLOW, "{}", fields());
    run.fields.remove::<field::Sealed>();
    let mut sent = run.clone();
    sent.use_old_form();
    assert_eq!(decode(FORMAT, &encode(FORMAT, &sent), 999), Ok(run));
}
