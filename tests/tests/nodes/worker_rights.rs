//! A worker-only node has no authority beyond its own jobs, whatever its owner makes it send.
//!
//! The messages come from the protocol's pins, which have a sample of every variant. So a new call fails these tests until it
//! has a row here.

use super::worker_only::{add, plan_worker};
use relais_api::backend::{ForwardedHead, ForwardedRequest, OutputQuery};
use relais_protocol::access::secret::SealedFor;
use relais_protocol::access::token::TokenRole;
use relais_protocol::codec::{self, FORMAT};
use relais_protocol::ids::{Epoch, Fence, JobId, NodeId};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::message::{Call, Control, ControlAnswer, Datagram, Orders, Reply, Report, ReportAnswer};
use relais_protocol::record::Record;
use relais_tests::cluster::program::{LAST_RELEASE, released};
use relais_tests::cluster::{Cluster, Gate, Impostor, Options};
use relais_transport::Purpose;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const SECRET: &str = "correct horse battery";
const VOTER: NodeId = NodeId(1);
const SIZE_MAX: usize = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Rejected,
    /// It gets an answer, which must reveal no secret and change nothing.
    Answered,
}
use Outcome::{Answered, Rejected};

/// Each call, with its sample. The samples name the voter and jobs that aren't the worker's.
const CALLS: [(&str, Outcome); 37] = [
    ("Propose", Rejected),
    ("ReadIndex", Answered),
    ("TokenLookup", Answered),
    ("Handover", Rejected),
    ("Actors", Rejected),
    ("Drill", Rejected),
    ("Lineage", Answered),
    ("RemoveVoter", Rejected),
    ("JournalSummary", Rejected),
    ("Recover", Rejected),
    ("Progress", Rejected),
    ("Lease", Rejected),
    ("Withdraw", Rejected),
    ("Heartbeat", Rejected),
    ("ClusterMetadata", Answered),
    ("Known", Answered),
    ("FilePiece", Answered),
    ("RemoveNode", Rejected),
    ("Retire", Rejected),
    ("RemovedNodes", Answered),
    ("Certificates", Rejected),
    ("RotateCa", Rejected),
    ("ExchangeKeys", Rejected),
    ("Seal", Answered),
    ("RotateKey", Rejected),
    ("AttemptInput", Answered),
    ("Mask", Rejected),
    ("JobCheckpoints", Answered),
    ("ConnectionUsers", Answered),
    ("Deliveries", Rejected),
    ("Workers", Rejected),
    ("SecretsOf", Rejected),
    ("StoreOutput", Rejected),
    ("KeptStore", Answered),
    ("Artifacts", Answered),
    ("Checkup", Rejected),
    ("Outbox", Rejected),
];

const CONTROLS: [(&str, Outcome); 10] = [
    ("PreVoteRequest", Rejected),
    ("StartElection", Rejected),
    ("CaKey", Rejected),
    ("Admit", Answered),
    ("Peers", Answered),
    ("RowHash", Rejected),
    ("Time", Answered),
    ("HttpCertificate", Answered),
    ("StoreCaKeys", Rejected),
    ("Addresses", Answered),
];

/// The envelope on the stream for orders.
#[derive(Serialize)]
enum OrdersCall {
    Orders(Orders),
    Report(Report),
}

/// Returns the pinned samples of a message type, each with the name of its variant.
fn samples<T: DeserializeOwned>(kind: &str) -> Vec<(String, T)> {
    let mut samples = Vec::new();
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../protocol/tests/pins")).expect("the pins") {
        let text = std::fs::read_to_string(entry.expect("an entry").path()).expect("a file");
        for line in text.lines().filter(|line| line.split('\t').next() == Some(kind)) {
            let [_, _, hex, json] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("not a pin: {line}") };
            let bytes: Vec<u8> =
                (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect();
            samples.push((json.split('"').nth(1).expect("a name").to_owned(), decode(&bytes)));
        }
    }
    assert!(!samples.is_empty(), "no samples of {kind}");
    samples
}

/// Pairs each sample with its row, and checks that rows and variants are the same set.
fn rows<T: DeserializeOwned>(kind: &str, table: &[(&str, Outcome)]) -> Vec<(String, T, Outcome)> {
    let samples = samples::<T>(kind);
    let variants: BTreeSet<&str> = samples.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(variants, table.iter().map(|(name, _)| *name).collect(), "every {kind} needs a row");

    let outcome = |name: &str| table.iter().find(|(row, _)| *row == name).expect("a row").1;
    samples.into_iter().map(|(name, sample)| (name.clone(), sample, outcome(&name))).collect()
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    codec::encode(FORMAT, message)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    let text = String::from_utf8_lossy(bytes);
    assert!(!text.contains(SECRET) && !text.contains("PRIVATE KEY"), "a secret was revealed: {text}");
    codec::decode(FORMAT, bytes, SIZE_MAX).expect("a message")
}

fn outcome_of(reason: Option<&String>) -> Outcome {
    if reason.is_some_and(|reason| reason.contains("worker-only node isn't allowed")) { Rejected } else { Answered }
}

/// A cluster with a job that uses a secret on the voter, and an impostor in place of its worker.
struct Scene {
    cluster: Cluster,
    impostor: Impostor,
    gate: Gate,
    job: JobId,
    fence: Fence,
    state: Value,
}

/// What an attack would change.
fn state_of(cluster: &Cluster) -> Value {
    let read = |path: &str| cluster.until(path, |cluster| cluster.nodes[0].read(path));
    let (status, voter) = (read("/v1/cluster"), read("/v1/nodes/n1"));
    json!({
        "dispatcher": [status["dispatcher"], status["epoch"], status["generation"], voter["pid"], voter["draining"]],
        "tokens": read("/v1/tokens"),
        "settings": read("/v1/cluster/settings"),
        "audit": read("/v1/audit")["entries"].as_array().expect("entries").len(),
        "jobs": read("/v1/jobs")["jobs"].as_array().expect("jobs").len(),
        "authority": read("/v1/cluster/certificates")["authority"],
    })
}

impl Scene {
    /// Takes over the cluster's second node.
    fn of(mut cluster: Cluster) -> Self {
        cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"drill": true}));
        cluster.retry_until_accepted("PUT", "/v1/secrets/word", &json!({"value": SECRET}));
        let gate = cluster.gate("victim");
        let mut payload = gate.payload("echo genuine");
        payload["env"] = json!({"WORD": {"secret": "word"}});
        let job = json!({"kind": "exec", "payload": payload, "requires": cluster.requires_node(0)});
        let id = cluster.retry_until_accepted("POST", "/v1/jobs", &job)["id"].as_str().expect("an id").to_owned();
        cluster.until("the job to start", |_| gate.is_reached().then_some(()));
        let fence = Fence(cluster.row(&id)["attempts"][0]["fence"].as_u64().expect("a fencing token"));

        if cluster.nodes[0].token.is_none() {
            require_tokens(&mut cluster);
        }
        cluster.nodes[1].kill();
        let impostor = Impostor::connect(&cluster.nodes[1], &cluster.nodes[0]);
        let state = state_of(&cluster);
        Self { cluster, impostor, gate, job: id.parse().expect("an id"), fence, state }
    }

    fn call(&self, call: &Call) -> (Outcome, Reply) {
        let reply = decode(&self.impostor.call(Purpose::Api, encode(call)).expect("a reply"));
        (outcome_of(if let Reply::Refused(reason) = &reply { Some(reason) } else { None }), reply)
    }

    fn assert_no_answer(result: Result<bytes::Bytes, String>, what: &str) {
        assert_eq!(outcome_of(result.as_ref().err()), Rejected, "{what}: {result:?}");
    }

    fn send_every_call(&self) {
        for (name, call, expected) in rows::<Call>("call", &CALLS) {
            let expected = if matches!(call, Call::Seal(SealedFor::Secret(..), _)) { Rejected } else { expected };
            assert_eq!(self.call(&call).0, expected, "{name}");
            Self::assert_no_answer(self.impostor.relay(VOTER, Purpose::Api, &encode(&call)), &name);
        }

        for (name, control, expected) in rows::<Control>("control", &CONTROLS) {
            for purpose in [Purpose::Control, Purpose::Election] {
                let answer = decode(&self.impostor.call(purpose, encode(&control)).expect("an answer"));
                let reason = if let ControlAnswer::Refused(reason) = &answer { Some(reason) } else { None };
                assert_eq!(outcome_of(reason), expected, "{name}: {answer:?}");
            }
        }
    }

    fn propose_every_record(&self) {
        for (name, record) in samples::<Record>("record") {
            let call = Call::Propose(vec![record]);
            assert_eq!(self.call(&call).0, Rejected, "{name}");
            let packed = self.impostor.call(Purpose::Records, codec::encode_packed(FORMAT, &call)).expect("a reply");
            assert!(matches!(decode(&packed), Reply::Refused(_)), "{name}");
        }
    }

    fn act_as_dispatcher(&self) {
        for purpose in [Purpose::Journal, Purpose::Snapshot] {
            Self::assert_no_answer(self.impostor.call(purpose, vec![0; 64]), "the journal");
        }
        for (_, orders) in samples::<Orders>("orders") {
            let request = codec::encode_packed(FORMAT, &OrdersCall::Orders(orders));
            Self::assert_no_answer(self.impostor.call(Purpose::Orders, request), "orders");
        }
        for (_, mut datagram) in samples::<Datagram>("datagram") {
            // A dispatcher would resign on hearing this from a trusted node.
            if let Datagram::Heartbeat(heartbeat) = &mut datagram {
                (heartbeat.from, heartbeat.dispatcher, heartbeat.goodbye) = (self.impostor.node().0, true, false);
                heartbeat.dispatcher_term.epoch = Epoch(1_000);
            }
            assert!(self.impostor.send_datagram(encode(&datagram)));
        }
    }

    fn attack_the_job(&self) {
        let (job, fence) = (self.job, self.fence);
        assert!(matches!(self.call(&Call::AttemptInput(job, fence)).1, Reply::Failed(_)));
        assert_eq!(self.call(&Call::Propose(vec![Record::FilesKept(job, fence, Vec::new())])).0, Rejected);

        let query: OutputQuery = serde_json::from_value(
            json!({"job": job, "attempt": 1, "view": "Merged", "start": {"Offset": 0}, "bytes_max": 1_000}),
        )
        .expect("a query");
        let read = codec::encode(2, &query);
        Self::assert_no_answer(self.impostor.call(Purpose::Output, read.clone()), "output");
        Self::assert_no_answer(self.impostor.relay(VOTER, Purpose::Output, &read), "relayed output");

        let Reply::ClusterMetadata { news: Some(metadata), .. } = self.call(&Call::ClusterMetadata { have: 0 }).1
        else {
            panic!("no metadata");
        };
        let (node, incarnation) = self.impostor.node();
        let mut finish = samples::<Report>("report").remove(0).1.finished.remove(0);
        (finish.job, finish.fence, finish.node, finish.outcome) = (job, fence, node, AttemptOutcome::Succeeded);
        let forged = Report {
            dispatcher_term: metadata.dispatcher_term,
            node,
            incarnation,
            sent_at: Default::default(),
            running: None,
            finished: vec![finish],
            facts: None,
            leaving: false,
            goodbye: false,
        };
        let send =
            |report| self.impostor.call(Purpose::Orders, codec::encode_packed(FORMAT, &OrdersCall::Report(report)));
        Self::assert_no_answer(send(Report { node: VOTER, goodbye: true, ..forged.clone() }), "a report for the voter");
        self.cluster.until("the report to be accepted", |_| {
            let answer = decode(&send(forged.clone()).expect("an answer"));
            matches!(answer, ReportAnswer::Taken { .. } | ReportAnswer::Renewed { .. }).then_some(())
        });
        assert_eq!(self.cluster.row(&job.to_string())["state"], "running");
    }

    fn claim_to_be_an_admin(&self) {
        let token =
            self.state["tokens"]["tokens"].as_array().expect("tokens").iter().find(|token| token["name"] == "ops");
        let id = u64::from_str_radix(token.expect("the admin token")["id"].as_str().expect("an id"), 16).expect("hex");

        for details in
            [json!({"token": id}), json!({"owns_data_dir": true}), json!({"token": id, "bearer": "rlt_guess"})]
        {
            let request = ForwardedRequest {
                method: "POST".to_owned(),
                target: "/v1/tokens".to_owned(),
                body: br#"{"role": "admin"}"#.to_vec(),
                repeatable: false,
                id: None,
                key: None,
                trace: None,
                minimal: false,
                last_event_id: None,
                caller: ("ops".to_owned(), TokenRole::Admin),
                caller_details: b"{}".to_vec(),
            };
            let head: Option<ForwardedHead> =
                decode(&self.impostor.forward([encode(&request), details.to_string().into()]));
            assert_eq!(head.expect("a response").status, 401, "{details}");
        }
    }

    fn assert_is_powerless(self) {
        self.act_as_dispatcher();
        self.send_every_call();
        self.propose_every_record();
        self.attack_the_job();
        self.claim_to_be_an_admin();

        assert_eq!(state_of(&self.cluster), self.state);
        self.gate.open();
        let job = self.cluster.await_state(&self.job.to_string(), "succeeded");
        assert_eq!(job["attempts"].as_array().map(Vec::len), Some(1), "{job}");
        assert!(job.to_string().contains("genuine"), "{job}");
    }
}

pub(super) fn require_tokens(cluster: &mut Cluster) {
    let created = cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"role": "admin", "name": "ops"}));
    let token = created["token"].as_str().expect("a token");
    cluster.nodes.iter_mut().for_each(|node| node.token = Some(token.to_owned()));
}

pub(super) fn with_worker() -> Cluster {
    let mut cluster = Cluster::start(1, Options::default());
    let worker = plan_worker(&cluster);
    add(&mut cluster, worker);
    cluster
}

pub(super) fn status_at_worker(cluster: &Cluster, method: &str, target: &str, body: &Value) -> u16 {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = |cluster: &Cluster| cluster.nodes[1].ask(method, target, &body).filter(|answer| answer.status != 503);
    let answer = cluster.until(target, answer);
    println!("{method} {target}: {}", answer.text());
    answer.status
}

#[test]
fn no_message_gives_a_worker_only_node_more_than_its_jobs() {
    Scene::of(with_worker()).assert_is_powerless();
}

fn with_worker_of(version: &str) -> Cluster {
    let programs = [0, 1].map(|number| (number, released(version))).into();
    let mut cluster = Cluster::start(1, Options { programs, ..Options::default() });
    let worker = plan_worker(&cluster);
    add(&mut cluster, worker);
    require_tokens(&mut cluster);
    cluster
}

#[test]
#[ignore = "needs the released programs"]
fn a_worker_of_the_last_release_keeps_working_during_the_upgrade() {
    let mut cluster = with_worker_of(LAST_RELEASE);
    for number in [0, 1] {
        cluster.nodes[number].stop(Duration::from_secs(60));
        cluster.nodes[number].program = None;
        cluster.nodes[number].start();
        assert_eq!(
            status_at_worker(&cluster, "POST", "/v1/jobs:batch?atomic=true", &json!([{"kind": "noop", "payload": {}}])),
            200
        );
        assert_eq!(status_at_worker(&cluster, "GET", "/v1/tokens", &Value::Null), 200);
    }
    Scene::of(cluster).assert_is_powerless();
}

#[test]
#[ignore = "needs the released programs"]
fn a_worker_that_joined_under_0_8_0_loses_its_authority() {
    let mut cluster = with_worker_of("0.8.0");
    for node in cluster.nodes.iter_mut().rev() {
        node.stop(Duration::from_secs(60));
    }
    for node in &mut cluster.nodes {
        node.program = None;
        node.start();
    }
    assert_eq!(status_at_worker(&cluster, "GET", "/v1/tokens", &Value::Null), 200);

    // Its certificate is from 0.8.0, so only the ledger says that it is worker-only.
    let scene = Scene::of(cluster);
    scene.cluster.until("the voter to notice", |_| (scene.call(&Call::Actors).0 == Rejected).then_some(()));
    scene.assert_is_powerless();
}
