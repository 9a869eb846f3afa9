//! Arrays on three nodes, and a graph of 1,000 jobs, while the dispatcher is killed. Every member succeeds once, the
//! counts are right, failed and cancelled members stay so, and `on_complete` runs once. The graph runs in order, and a
//! failed job stops only the jobs that depend on it.

use relais_tests::cluster::jobs::Job;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Node, Options, TestPermit};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

const MEMBERS: u64 = 1_000;
/// More members than are queued at once.
const MANY: u64 = 2_500;
/// The time limit for requests during a failover, and for groups to end.
const LIMIT: Duration = Duration::from_secs(180);

fn submit(node: &Node, spec: &Value) -> String {
    let answer = node.ask("POST", "/v1/jobs", &spec.to_string()).expect("an answer");
    assert_eq!(answer.status, 201, "{}", answer.text());
    answer.json()["group"].as_str().expect("a group").to_owned()
}

fn group(node: &Node, id: &str) -> Option<Value> {
    node.read(&format!("/v1/groups/{id}"))
}

fn ended(node: &Node, id: &str) -> Value {
    let has_ended = |group: &Value| !group["finished_at"].is_null();
    until("the end of a group", LIMIT, || group(node, id).filter(has_ended))
}

fn members(node: &Node, id: &str) -> Vec<Value> {
    let (mut members, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = node.read(&format!("/v1/jobs?group={id}&limit=500{cursor}")).expect("a page");
        members.extend(page["jobs"].as_array().expect("jobs").iter().cloned());
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return members,
        }
    }
}

/// Checks that each member of the group exists once and succeeded in one attempt.
fn check_members(node: &Node, id: &str, count: u64) -> Vec<Job> {
    let members = members(node, id);
    let indexes: BTreeSet<u64> = members.iter().filter_map(|job| job["array"]["index"].as_u64()).collect();
    assert_eq!((members.len() as u64, indexes), (count, (0..count).collect()), "{id}");
    let jobs: Vec<Job> = members.iter().map(Job::of).collect();
    for job in &jobs {
        let good = job.attempts.iter().filter(|attempt| attempt.outcome.as_deref() == Some("succeeded"));
        assert_eq!((job.state.as_str(), good.count()), ("succeeded", 1), "{job:?}");
    }
    jobs
}

/// Returns the `on_complete` jobs of `id`.
fn followers(node: &Node, id: &str) -> Vec<Value> {
    let page = node.read("/v1/jobs?name=follows&limit=500").expect("a page");
    page["jobs"].as_array().expect("jobs").iter().filter(|job| job["completes"]["id"] == id).cloned().collect()
}

fn lines(file: &Path) -> Vec<String> {
    std::fs::read_to_string(file).unwrap_or_default().lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn each_member_of_an_array_succeeds_once_through_a_failover() {
    let _turn = TestPermit::exclusive();
    let mut cluster = Cluster::start(3, Options::default());
    let folder = tempfile::tempdir().expect("a folder");
    let (said, after) = (folder.path().join("said"), folder.path().join("after"));
    let shell = |script: String| json!({"command": ["/bin/sh", "-c", script]});
    let retry = json!({"max_lost": 100});
    let inputs: Vec<Value> =
        (0..MEMBERS).map(|n| if n % 2 == 0 { json!(format!("in {n}")) } else { json!(n) }).collect();
    let spec = json!({
        "kind": "exec", "retry": retry, "array": {"inputs": inputs},
        "payload": shell(format!("echo \"$RELAIS_ARRAY_INDEX=$RELAIS_ARRAY_INPUT\" >> {}", said.display())),
        "on_complete": {"kind": "exec", "name": "follows", "retry": retry,
            "payload": shell(format!("echo \"$RELAIS_ENDED_ID $RELAIS_ENDED_STATE\" >> {}", after.display()))},
    });
    let id = submit(&cluster.nodes[1], &spec);
    let many = json!({"kind": "noop", "payload": {}, "retry": retry, "array": {"count": MANY}});
    let many = submit(&cluster.nodes[2], &many);

    let (hit, epoch) = cluster.dispatcher();
    cluster.until("a part of the array", |cluster| {
        group(&cluster.nodes[hit], &id).filter(|group| group["ended"].as_u64() >= Some(MEMBERS / 5))
    });
    cluster.nodes[hit].kill();
    let (next, _) = cluster.successor(hit, epoch);
    cluster.nodes[hit].start();
    let node = &cluster.nodes[next];
    for (id, count) in [(&id, MEMBERS), (&many, MANY)] {
        let group = ended(node, id);
        assert_eq!((&group["state"], &group["progress"]), (&json!("succeeded"), &json!(1.0)), "{group}");
        let counts: u64 = group["counts"].as_object().expect("counts").values().filter_map(Value::as_u64).sum();
        assert_eq!((&group["counts"]["succeeded"], counts), (&json!(count), count), "{group}");
    }
    check_members(node, &many, MANY);
    let jobs = check_members(node, &id, MEMBERS);

    // A lost member may have written its line before.
    let lost = jobs.iter().map(|job| job.attempts.len() as u64 - 1).sum::<u64>();
    let mut told: BTreeMap<String, u64> = BTreeMap::new();
    lines(&said).into_iter().for_each(|line| *told.entry(line).or_default() += 1);
    let expected = (0..MEMBERS).map(|n| if n % 2 == 0 { format!("{n}=in {n}") } else { format!("{n}={n}") });
    assert_eq!(told.keys().cloned().collect::<BTreeSet<_>>(), expected.collect());
    let again = told.values().sum::<u64>() - MEMBERS;
    assert!(again <= lost, "{again} members ran again, {lost} attempts were lost");
    println!("  {MEMBERS} and {MANY} members, {lost} attempts lost, {again} executions repeated");

    cluster.await_all_ended(next, LIMIT);
    let follows = followers(&cluster.nodes[next], &id);
    assert_eq!(follows.len(), 1, "{follows:?}");
    assert_eq!(lines(&after), vec![format!("{id} succeeded"); follows[0]["attempts"].as_array().map_or(0, Vec::len)]);
    // The killed node has the same record.
    cluster.await_whole();
    check_members(&cluster.nodes[hit], &id, MEMBERS);
}

#[test]
#[ignore = "long: thousands of members and a failover"]
fn failed_and_cancelled_members_stay_so_after_a_failover() {
    let mut cluster = Cluster::start(3, Options::default());
    let follows = json!({"kind": "noop", "name": "follows", "payload": {}});
    let failing = json!({"kind": "noop", "payload": {"fail_times": 99}, "on_complete": follows,
        "array": {"count": MANY, "max_failures": 10}});
    let failing = submit(&cluster.nodes[0], &failing);
    let long = json!({"kind": "noop", "payload": {"sleep": "10m"}, "on_complete": follows,
        "array": {"count": MANY}, "retry": {"max_lost": 100}});
    let long = submit(&cluster.nodes[1], &long);
    let given_up = ended(&cluster.nodes[2], &failing);
    until("some of them to run", LIMIT, || {
        group(&cluster.nodes[2], &long).filter(|group| group["counts"]["running"].as_u64() > Some(0))
    });

    let (hit, epoch) = cluster.dispatcher();
    let other = (hit + 1) % 3;
    let answer = cluster.nodes[other].ask("POST", &format!("/v1/groups/{long}:cancel"), r#"{"reason":"enough"}"#);
    assert_eq!(answer.expect("an answer").status, 202, "some run");
    cluster.nodes[hit].kill();
    let (next, _) = cluster.successor(hit, epoch);
    let cancelled = ended(&cluster.nodes[next], &long);
    assert_eq!((&cancelled["state"], &cancelled["reason"]), (&json!("cancelled"), &json!("enough")));
    assert_eq!(cancelled["counts"]["cancelled"], json!(MANY), "{cancelled}");

    let failed = given_up["counts"]["failed"].as_u64().expect("a count");
    assert_eq!((&given_up["state"], given_up["ended"].as_u64()), (&json!("failed"), Some(MANY)));
    assert!(failed > 10 && failed <= 11 + 3 * 8, "{failed} failed, those beside that were under way");
    assert!(given_up["reason"].as_str().unwrap_or_default().contains("`max_failures` is 10"), "{given_up}");
    assert_eq!(
        group(&cluster.nodes[next], &failing).map(|group| group["counts"].clone()),
        Some(given_up["counts"].clone())
    );

    cluster.nodes[hit].start();
    cluster.await_whole();
    cluster.await_all_ended(next, LIMIT);
    for (id, state) in [(&failing, "failed"), (&long, "cancelled")] {
        let follows = followers(&cluster.nodes[next], id);
        assert_eq!(follows.len(), 1, "{follows:?}");
        assert_eq!((&follows[0]["state"], &follows[0]["completes"]["state"]), (&json!("succeeded"), &json!(state)));
    }
}

#[test]
fn each_node_gets_one_member_and_a_repeated_submit_is_one_group() {
    let cluster = Cluster::start(3, Options::default());
    let every = json!({"kind": "noop", "payload": {}, "placement": "every"});
    let id = submit(&cluster.nodes[0], &every);
    assert_eq!(ended(&cluster.nodes[1], &id)["total"], 3);
    let nodes: BTreeSet<String> =
        members(&cluster.nodes[2], &id).iter().filter_map(|job| Some(job["node"].as_str()?.to_owned())).collect();
    assert_eq!(nodes.len(), 3, "{nodes:?}");

    cluster.retry_until_accepted("POST", "/v1/nodes/n3:drain", &json!({}));
    for (placement, is_success, outcome) in [("every", true, "left out"), ("every_or_fail", false, "failed")] {
        let output = cluster.nodes[0].relais(&["submit", "--wait", "--placement", placement, "--", "true"]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), is_success, "{said}");
        assert!(said.contains(&format!("n3: {outcome} (node n3 was drained)")), "{said}");
    }

    let keyed = json!({"kind": "noop", "payload": {}, "array": {"count": 20}, "idempotency_key": "once"});
    let first = submit(&cluster.nodes[0], &keyed);
    for node in &cluster.nodes {
        let again = node.ask("POST", "/v1/jobs", &keyed.to_string()).expect("an answer");
        assert_eq!((again.status, &again.json()["group"]), (200, &json!(first)), "{}", again.text());
    }
    ended(&cluster.nodes[1], &first);
    check_members(&cluster.nodes[1], &first, 20);
}

const LAYERS: usize = 20;
const WIDTH: usize = 50;
/// The job that fails, in an early layer of the graph.
const BAD: (usize, usize) = (4, 10);

fn name((layer, place): (usize, usize)) -> String {
    format!("{layer}-{place}")
}

/// Returns the parents of a job: three of the previous layer.
fn parents((layer, place): (usize, usize)) -> Vec<(usize, usize)> {
    let Some(above) = layer.checked_sub(1) else { return Vec::new() };
    [0, 1, 7].map(|step| (above, (place + step) % WIDTH)).to_vec()
}

fn all() -> Vec<(usize, usize)> {
    (0..LAYERS).flat_map(|layer| (0..WIDTH).map(move |place| (layer, place))).collect()
}

fn spec(job: (usize, usize)) -> Value {
    let depends_on: Vec<Value> = parents(job).into_iter().map(|parent| json!({"ref": name(parent)})).collect();
    let payload = if job == BAD { json!({"fail_times": 99}) } else { json!({"sleep": "20ms"}) };
    let retry = json!({"max_lost": 100});
    json!({"kind": "noop", "payload": payload, "name": name(job), "ref": name(job), "depends_on": depends_on, "retry": retry})
}

/// Returns all jobs that depend directly or indirectly on the failing one.
fn doomed() -> BTreeSet<(usize, usize)> {
    let mut doomed = BTreeSet::from([BAD]);
    for job in all() {
        if parents(job).iter().any(|parent| doomed.contains(parent)) {
            doomed.insert(job);
        }
    }
    doomed
}

fn submit_graph(cluster: &Cluster) {
    // Children come first, since the order within a batch is irrelevant.
    let mut jobs: Vec<Value> = all().into_iter().rev().map(spec).collect();
    let last: Vec<Value> =
        (0..WIDTH).map(|place| json!({"ref": name((LAYERS - 1, place)), "on": "finished"})).collect();
    jobs.insert(0, json!({"kind": "noop", "payload": {}, "name": "end", "depends_on": last}));
    let answer = cluster.nodes[1].ask("POST", "/v1/jobs:batch", &Value::from(jobs).to_string()).expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.text());
    let answer = answer.json();
    let results = answer["results"].as_array().expect("results");
    assert_eq!(results.len(), LAYERS * WIDTH + 1);
    let refused = results.iter().find(|result| result["status"] != 201);
    assert_eq!(refused, None);
}

fn ended_jobs(cluster: &Cluster, node: usize) -> Option<u64> {
    let groups = cluster.nodes[node].read("/v1/jobs:count?group_by=state")?["groups"].clone();
    let of = |state: &str| groups[state].as_u64().unwrap_or(0);
    Some(of("succeeded") + of("failed") + of("cancelled"))
}

/// Checks that no job started before all of its parents had ended.
fn check_order(jobs: &BTreeMap<String, Job>) {
    for child in all() {
        let Some(began) = jobs[&name(child)].attempts.first().map(|attempt| attempt.started_at) else { continue };
        for parent in parents(child) {
            let over = jobs[&name(parent)].attempts.last().and_then(|attempt| attempt.finished_at);
            let over = over.unwrap_or_else(|| panic!("{} began, and {} has no end", name(child), name(parent)));
            assert!(over <= began, "{} began at {began}, {} was over at {over}", name(child), name(parent));
        }
    }
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn dependent_jobs_run_in_order_across_a_failover() {
    let mut cluster = Cluster::start(3, Options::default());
    cluster.await_whole();
    submit_graph(&cluster);
    let (hit, epoch) = cluster.dispatcher();
    cluster.until("a part of the graph", |cluster| ended_jobs(cluster, hit).filter(|count| *count >= 200));
    cluster.nodes[hit].kill();
    let (next, _) = cluster.successor(hit, epoch);
    cluster.nodes[hit].start();
    let count = (LAYERS * WIDTH + 1) as u64;
    cluster.until("the end of the graph", |cluster| (ended_jobs(cluster, next)? == count).then_some(()));
    let jobs = cluster.nodes[next].jobs();
    let jobs: BTreeMap<String, Job> = jobs.into_iter().map(|job| (job.name.clone().expect("a name"), job)).collect();
    let doomed = doomed();
    println!("  {count} jobs, {} of them cut off by one failure", doomed.len() - 1);
    for job in all() {
        let expected = match job {
            BAD => "failed",
            job if doomed.contains(&job) => "cancelled",
            _ => "succeeded",
        };
        assert_eq!(jobs[&name(job)].state, expected, "{}", name(job));
    }
    assert_eq!(jobs["end"].state, "succeeded");
    check_order(&jobs);
    let cut_off = cluster.nodes[next].read(&format!("/v1/jobs/{}", jobs[&name((5, 10))].id)).expect("the job");
    assert_eq!(cut_off["error"]["type"], "dependency");
    assert!(cut_off["error"]["message"].as_str().unwrap_or_default().contains(&jobs[&name(BAD)].id), "{cut_off}");
}
