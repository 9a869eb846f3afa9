//! Each described field of a job means the same in a job file, a schedule, a step, a PATCH and a clone.

mod samples;

use crate::jobs::workflows::{get, send};
use relais_cli::readers::{YamlDocument, read_yaml};
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::{Context, Type, job};
use relais_tests::cluster::{Cluster, Options};
use relais_workflow::StepKind;
use samples::{DATABASE, NAME};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// These need a file beside the document, or another step. The tests of SQL, messages and cursors cover them.
/// `only_on_failure` is valid only in a follow-up, so it is part of the sample of `on_complete`.
const WITHOUT_SAMPLE: [&str; 4] =
    ["/only_on_failure", "/payload/file", "/payload/attach", "/payload/cursor/commit/after"];

/// Returns the pointer and the type of each field in a type. A list stands for its first item.
fn fields_in(described: &Type, pointer: &str) -> Vec<(String, Type)> {
    // The reference to a secret is one value.
    if described.spelling().is_some() {
        return Vec::new();
    }
    if let Some(item) = described.item().filter(|item| item.takes_map()) {
        return fields_in(item, &format!("{pointer}/0"));
    }

    let mut found = Vec::new();
    for field in described.fields() {
        let pointer = format!("{pointer}/{}", field.name);
        found.extend(fields_in(&field.value, &pointer));
        found.push((pointer, field.value.clone()));
    }
    found
}

fn kind_of(sample: &Value) -> JobKind {
    JobKind::meant_by(sample["kind"].as_str().expect("a kind"))
}

fn fields_of(sample: &Value) -> impl Iterator<Item = (String, Type)> {
    fields_in(job::of_kind(kind_of(sample)), "").into_iter().filter(|(pointer, _)| sample.pointer(pointer).is_some())
}

/// Writes a value as people write YAML: without quotes around a text that looks like a number.
fn yaml(value: &Value) -> String {
    match value {
        Value::String(text) if text.parse::<f64>().is_ok() => text.clone(),
        Value::Array(items) => format!("[{}]", items.iter().map(yaml).collect::<Vec<_>>().join(", ")),
        Value::Object(members) => {
            let members: Vec<_> = members.iter().map(|(name, value)| format!("{name}: {}", yaml(value))).collect();
            format!("{{{}}}", members.join(", "))
        }
        other => other.to_string(),
    }
}

fn through_file(value: &Value) -> YamlDocument {
    read_yaml(&yaml(value)).expect("YAML").next().expect("a document")
}

/// Returns the step that makes a job, if steps have its kind.
fn as_step(sample: &Value) -> Option<Value> {
    // The jobs that list and delete files are of the kind `copy`, too.
    let mut kinds = StepKind::ALL.into_iter().filter(|kind| !matches!(kind, StepKind::List | StepKind::Delete));
    let kind = kinds.rfind(|kind| kind.job_kind() == Some(kind_of(sample)))?;
    let mut step = sample.as_object()?.clone();
    step.remove("kind");

    match step.remove("payload")? {
        Value::Object(of_program) if kind == StepKind::Command => step.extend(of_program),
        payload => step.extend([(kind.name().to_owned(), payload)]),
    }
    Some(step.into())
}

/// A node without slots, so that no sample runs.
struct Node {
    cluster: Cluster,
    seen: BTreeSet<String>,
}

impl Node {
    fn start() -> Self {
        let node =
            Self { cluster: Cluster::start(1, Options { slots: 0, ..Options::default() }), seen: BTreeSet::new() };
        let folder = node.cluster.folder();

        send(&node.cluster, "PUT", &format!("secrets/{NAME}"), &json!({"value": "hush"}));
        for document in [
            json!({"connection": NAME, "type": "file", "path": folder.join("files")}),
            json!({"connection": DATABASE, "type": "sqlite", "path": folder.join("rows.db")}),
            json!({"channel": NAME, "type": "webhook", "url": "http://127.0.0.1:1/"}),
        ] {
            node.apply(&document).expect("a valid document");
        }
        node
    }

    fn ask(&self, method: &str, path: &str, body: &str) -> Result<Value, Value> {
        let answer = self.cluster.until("an answer", |cluster| {
            cluster.nodes[0].ask(method, &format!("/v1/{path}"), body).filter(|answer| answer.status != 503)
        });
        if answer.status < 300 { Ok(answer.json()) } else { Err(answer.json()) }
    }

    /// Only a batch takes a `ref`, and no batch takes an array.
    fn submit(&self, sample: &Value) {
        if sample.get("array").is_some() {
            send(&self.cluster, "POST", "jobs", sample);
            return;
        }

        let batch = json!([{"kind": "noop", "payload": {}, "ref": NAME}, sample]);
        let submitted = send(&self.cluster, "POST", "jobs:batch", &batch);
        assert!(submitted["results"][1]["problem"].is_null(), "{sample}: {submitted}");
    }

    fn apply(&self, document: &Value) -> Result<Value, Value> {
        let read = through_file(document).for_apply.expect("a document");
        self.ask("POST", "apply", &format!(r#"{{"documents": [{read}]}}"#))
    }

    /// Applies a document that has the sample in a context. Returns false if a field is not allowed there.
    fn apply_if_allowed(&self, document: &Value, sample: &Value, context: Context) -> bool {
        let mut given = job::FIELDS.iter().filter(|field| sample.get(field.name).is_some());
        let refused = given.find(|field| field.refusal(context).is_some());

        match (self.apply(document), refused) {
            (Ok(_), None) => true,
            (Err(problem), Some(field)) if problem.to_string().contains(&format!("/{}", field.name)) => false,
            (answer, _) => panic!("{document}: {answer:?}"),
        }
    }

    /// Waits for the next job of a sample. Returns its id and its described fields.
    fn next_job(&mut self) -> (String, Value) {
        let id = self.cluster.until("a new job", |cluster| {
            let page = get(cluster, "jobs?limit=500&fields=id,name");
            let of_samples = page["jobs"].as_array()?.iter().filter(|job| job["name"] == NAME);
            of_samples.filter_map(|job| job["id"].as_str()).find(|id| !self.seen.contains(*id)).map(str::to_owned)
        });
        self.seen.insert(id.clone());

        let job = self.cluster.row(&id);
        (id, job::of_kind(JobKind::Custom).fields().map(|field| (field.name, job[field.name].clone())).collect())
    }

    /// Removes each field of the schedule's job, and sets it again. No other field may change by that.
    fn patch_each_field(&self, sample: &Value) {
        let whole = get(&self.cluster, "schedules/s")["job"].take();
        let is_in_replaced_value = |pointer: &str| pointer.contains("/0/") || pointer.starts_with("/array/");

        for (pointer, described) in fields_of(sample).filter(|(pointer, _)| !is_in_replaced_value(pointer)) {
            let patch = |value: &Value| {
                let body = format!("job{pointer}").rsplit('/').fold(value.clone(), |inner, key| json!({key: inner}));
                self.ask("PATCH", "schedules/s", &body.to_string())
            };

            match patch(&Value::Null) {
                Ok(without) => assert_ne!(without["job"], whole, "{pointer} was not removed"),
                // A required record is changed by its fields.
                Err(_) if described.fields().next().is_some() => continue,
                Err(_) => {}
            }
            let restored = patch(sample.pointer(&pointer).expect("a value"));
            assert_eq!(restored.map(|mut schedule| schedule["job"].take()), Ok(whole.clone()), "{pointer}");
        }
    }
}

#[test]
fn each_described_field_has_a_sample() {
    let samples = samples::all("");
    for kind in JobKind::ALL {
        for (pointer, _) in fields_in(job::of_kind(kind), "") {
            let has_it = |sample: &Value| {
                sample.pointer(&pointer).is_some() && (kind_of(sample) == kind || !pointer.starts_with("/payload/"))
            };
            assert!(samples.iter().any(has_it) || WITHOUT_SAMPLE.contains(&&*pointer), "{kind:?} {pointer}");
        }
    }
}

#[test]
fn each_field_gives_the_same_job_wherever_it_is_written() {
    let mut node = Node::start();
    let parent = node.cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));

    for sample in samples::all(&parent) {
        let read = through_file(&sample).for_submit.expect("a job");
        assert_eq!(serde_json::from_str::<Value>(&read).expect("JSON"), sample, "from a job file");

        node.submit(&sample);
        let (id, expected) = node.next_job();

        send(&node.cluster, "POST", &format!("jobs/{id}:clone"), &json!({}));
        let (_, clone) = node.next_job();
        for field in job::of_kind(kind_of(&sample)).fields().filter(|field| field.is_cloned) {
            assert_eq!(clone[field.name], expected[field.name], "in the clone of {sample}");
        }

        let schedule = json!({"schedule": "s", "cron": "@yearly", "overlap": "allow", "job": sample});
        if node.apply_if_allowed(&schedule, &sample, Context::Schedule) {
            node.patch_each_field(&sample);
            send(&node.cluster, "POST", "schedules/s:trigger", &json!({}));
            assert_eq!(node.next_job().1, expected, "from a schedule");
        }

        let Some(step) = as_step(&sample) else { continue };
        if node.apply_if_allowed(&json!({"workflow": "w", "steps": {"a": step}}), &sample, Context::Step) {
            send(&node.cluster, "POST", "workflows/w:run", &json!({}));
            assert_eq!(node.next_job().1, expected, "from a step");
        }
    }
}

/// A reader that gets an unknown field lists those that it knows.
#[test]
fn no_reader_knows_a_field_that_is_not_described() {
    let node = Node::start();
    let parent = node.cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));

    for sample in samples::all(&parent) {
        let described = fields_in(job::of_kind(kind_of(&sample)), "");
        // A step adds `kept` to a copy by itself.
        let is_described =
            |name: &str| name == "kept" || described.iter().any(|(at, _)| at.ends_with(&format!("/{name}")));

        for (pointer, record) in fields_of(&sample) {
            let is_record = record.fields().next().is_some() && sample.pointer(&pointer).is_some_and(Value::is_object);
            if !is_record || record.spelling().is_some() {
                continue;
            }
            let mut wrong = sample.clone();
            wrong.pointer_mut(&pointer).expect("a record")["unknown"] = true.into();

            let problem = node.ask("POST", "jobs", &wrong.to_string()).expect_err(&pointer);
            let detail = problem["errors"][0]["detail"].as_str().expect("a detail").replace('`', "");
            let listed =
                ["one of ", "expected ", "valid fields are "].iter().find_map(|start| detail.split_once(start));
            let listed = listed.expect(&detail).1.replace(" or ", ", ");
            assert!(listed.split(", ").all(is_described), "{pointer}: {detail}");
        }
    }
}
