//! Runs of stored workflows beside each other, and the files and successes that their steps pass on.

use super::harness::TestServer;
use super::runs::{advance, start_run};
use crate::backend::Backend;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::file::{JobFile, cut};
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::record::Record;
use relais_spec::job::hash;
use relais_workflow::Driver;
use serde_json::{Value, json};

pub(super) async fn send(server: &TestServer, method: &str, path: &str, body: Value) -> Value {
    let response = server.send_json(method, path, &body).await;
    assert!(response.status < 300, "{path}: {}", response.text);
    response.json()
}

async fn start(server: &TestServer) -> String {
    format!("/v1/runs/{}", send(server, "POST", "/v1/workflows/w:run", json!({})).await["id"].as_str().unwrap())
}

/// Returns the paths of the runs for four days.
pub(super) async fn backfill(server: &TestServer) -> Vec<String> {
    let started =
        send(server, "POST", "/v1/workflows/w:backfill", json!({"from": "2021-05-01", "to": "2021-05-04"})).await;
    started["runs"].as_array().unwrap().iter().map(|run| format!("/v1/runs/{}", run["id"].as_str().unwrap())).collect()
}

/// Returns the states of all runs, oldest first.
fn states(server: &TestServer) -> Vec<&'static str> {
    let mut states: Vec<_> = server.node.ledger().runs(None).map(|(_, run)| run.state.as_str()).collect();
    states.reverse();
    states
}

pub(super) fn decide(server: &TestServer) {
    let records = Driver::default().decide(&|| server.node.ledger());
    server.node.apply(records);
}

pub(super) fn running_step(server: &TestServer, name: &str) -> Job {
    decide(server);
    let ledger = server.node.ledger();
    let mut running = ledger.running_on(NodeId(1)).filter_map(|(id, _)| ledger.job(id));
    running.find(|job| job.role().step().is_some_and(|step| step.name == name)).expect(name)
}

/// Lets a step succeed with these paths and contents.
pub(super) fn succeed(server: &TestServer, name: &str, kept: &[(&str, &'static str)]) {
    let job = running_step(server, name);
    let mut files = Vec::new();
    for (path, content) in kept {
        let sha256 = hash(content.as_bytes());
        server.node.apply(cut(sha256, &(*content).into()).map(|piece| Record::FilePiece(Box::new(piece))).collect());
        files.push(JobFile { path: (*path).to_owned(), mode: 0o644, size: content.len() as u64, sha256 });
    }
    server.node.apply(vec![Record::FilesKept(job.id, job.attempts[0].fence, files)]);
    server.node.finish(&job.id.to_string(), AttemptOutcome::Succeeded);
}

/// Starts a run in which two branches get the folder `site`, and keep it again.
async fn two_branches(server: &TestServer) -> String {
    let branch = json!({"needs": ["draft"], "run": ":", "keep": ["site/"]});
    let steps = json!({"draft": {"run": ":", "keep": ["site"]}, "edit": branch, "index": branch, "upload": {"needs": ["edit", "index"], "run": ":"}});
    let run = start_run(server, steps).await;
    succeed(server, "draft", &[("site/a/notes", "private"), ("site/page", "old")]);
    succeed(server, "edit", &[("site/page", "new")]);
    run
}

#[actix_web::test]
async fn a_branch_that_only_passes_files_on_undoes_no_change_of_another() {
    let server = TestServer::current(4);
    two_branches(&server).await;
    succeed(&server, "index", &[("site/a/notes", "private"), ("site/page", "old"), ("site/index", "list")]);

    let upload = running_step(&server, "upload");
    let files: Vec<_> = upload.spec.files().iter().map(|file| (file.path.as_str(), file.sha256)).collect();
    assert_eq!(files, [("site/index", hash(b"list")), ("site/page", hash(b"new"))]);
}

#[actix_web::test]
async fn two_branches_that_change_one_file_fail_the_step_after_them() {
    let server = TestServer::current(4);
    let run = two_branches(&server).await;
    succeed(&server, "index", &[("site/a/notes", "edited"), ("site/page", "old")]);
    advance(&server, Some(&json!(1)));

    let error = server.get(&run).await.json()["error"].to_string();
    assert!(error.contains("`edit` and `index` produced different versions of artifact `site/a/notes`"), "{error}");
}

#[actix_web::test]
async fn a_success_that_the_new_version_cannot_keep_is_not_repeated_in_silence() {
    let server = TestServer::current(4);
    let mut steps = json!({"pay": {"run": ":"}, "mail": {"needs": ["pay"], "run": ":"}});
    send(&server, "PUT", "/v1/workflows/w", json!({"steps": steps})).await;
    let run = start(&server).await;
    succeed(&server, "pay", &[]);
    advance(&server, None);

    steps["check"] = json!({"run": ":"});
    steps["pay"]["needs"] = json!(["check"]);
    let stored = send(&server, "PUT", "/v1/workflows/w", json!({"steps": steps})).await;
    let plain = send(&server, "POST", &format!("{run}:preview-retry"), json!({})).await;
    assert_eq!(plain["newer_version"], stored["version"]);

    for (body, why) in [
        (json!({"latest": true, "keep_succeeded": true}), "`pay` succeeded, but its result can't be reused"),
        (json!({"latest": true, "version": plain["version"]}), "has changed since the preview"),
    ] {
        let refused = server.send_json("POST", &format!("{run}:retry"), &body).await;
        assert!(refused.status == 409 && refused.text.contains(why), "{}", refused.text);
    }
}

#[actix_web::test]
async fn a_continued_run_waits_for_the_open_one_and_does_not_replace_it() {
    let server = TestServer::current(4);
    send(&server, "PUT", "/v1/workflows/w", json!({"overlap": "replace", "steps": {"a": {"run": ":"}}})).await;
    let first = start(&server).await;
    advance(&server, None);
    start(&server).await;

    send(&server, "POST", &format!("{first}:retry"), json!({})).await;
    assert_eq!(states(&server), ["blocked", "running"]);
    advance(&server, Some(&json!(1)));
    assert_eq!(states(&server), ["succeeded", "succeeded"]);
}

#[actix_web::test]
async fn the_retried_job_of_a_schedule_waits_for_the_open_one() {
    let server = TestServer::current(4);
    send(
        &server,
        "PUT",
        "/v1/schedules/s",
        json!({"cron": "0 0 1 1 *", "overlap": "forbid", "job": {"kind": "noop", "payload": {}}}),
    )
    .await;
    let first = send(&server, "POST", "/v1/schedules/s:trigger", json!({})).await;
    advance(&server, None);
    send(&server, "POST", "/v1/schedules/s:trigger", json!({})).await;

    let path = format!("/v1/jobs/{}", first["id"].as_str().unwrap());
    assert_eq!(send(&server, "POST", &format!("{path}:retry"), json!({})).await["state"], "blocked");
    advance(&server, Some(&json!(1)));
    assert_eq!(server.get(&path).await.json()["state"], "succeeded");
}

#[actix_web::test]
async fn cancelled_days_do_not_widen_a_backfill() {
    let server = TestServer::current(4);
    send(&server, "PUT", "/v1/workflows/w", json!({"steps": {"a": {"run": ":"}}})).await;
    let days = backfill(&server).await;
    for day in [2, 1] {
        send(&server, "POST", &format!("{}:cancel", days[day]), json!({})).await;
    }

    assert_eq!(states(&server), ["running", "cancelled", "cancelled", "blocked"]);
    advance(&server, Some(&json!(1)));
    assert_eq!(states(&server), ["succeeded", "cancelled", "cancelled", "succeeded"]);
}

#[actix_web::test]
async fn a_deleted_workflow_starts_no_more_runs_and_its_open_one_still_alerts() {
    let server = TestServer::current(4);
    send(&server, "PUT", "/v1/channels/ops", json!({"type": "webhook", "url": "http://127.0.0.1:9/"})).await;
    send(&server, "PUT", "/v1/workflows/w", json!({"alert": {"to": ["ops"]}, "steps": {"a": {"run": ":"}}})).await;
    backfill(&server).await;

    assert_eq!(server.delete("/v1/workflows/w").await.status, 204);
    advance(&server, None);
    assert_eq!(states(&server), ["failed", "cancelled", "cancelled", "cancelled"]);

    let ledger = server.node.ledger();
    let channels: Vec<_> =
        ledger.message_names().filter_map(|name| ledger.message(name)).map(|message| message.channel).collect();
    assert_eq!(channels, ["ops"]);
}

#[actix_web::test]
async fn a_cancel_by_filter_lets_a_run_clean_up() {
    let server = TestServer::current(4);
    start_run(&server, json!({"a": {"run": ":"}, "tidy": {"needs": {"a": "finished"}, "run": ":"}})).await;
    succeed(&server, "a", &[]);
    decide(&server);

    assert_eq!(send(&server, "POST", "/v1/jobs:cancel?state=running", json!({})).await["changed"], 1);
    assert_eq!(running_step(&server, "tidy").cancel, None);
}

#[actix_web::test]
async fn a_preview_warns_of_work_that_is_dropped_cleaned_up_or_done_by_another_run() {
    let server = TestServer::current(4);
    let steps = json!({"up": {"run": ":"}, "load": {"needs": ["up"], "run": ":"}, "down": {"needs": {"load": "finished"}, "run": ":"}});
    send(&server, "PUT", "/v1/workflows/w", json!({"steps": steps})).await;
    let run = send(&server, "POST", "/v1/workflows/w:run", json!({"time": "2021-05-02T09:00:00Z"})).await;
    succeed(&server, "up", &[]);
    server.node.finish(&running_step(&server, "load").id.to_string(), AttemptOutcome::Failed);
    advance(&server, Some(&json!(1)));

    let preview = format!("/v1/runs/{}:preview-retry", run["id"].as_str().unwrap());
    let warnings = send(&server, "POST", &preview, json!({})).await["warnings"].to_string();
    assert!(warnings.contains("`down` may have cleaned up") && !warnings.contains("twice"), "{warnings}");

    send(&server, "PUT", "/v1/workflows/w", json!({"steps": {"up": {"run": ":"}}})).await;
    backfill(&server).await;
    let warnings = send(&server, "POST", &preview, json!({"latest": true})).await["warnings"].to_string();
    assert!(warnings.contains("`load` didn't succeed") && warnings.contains("twice"), "{warnings}");
}

#[actix_web::test]
async fn a_masked_result_decides_no_step() {
    let server = TestServer::current(4);
    send(&server, "PUT", "/v1/secrets/pw", json!({"value": "warehouse"})).await;
    let steps = json!({
        "a": {"env": {"P": {"secret": "pw"}}, "run": ":"},
        "compares": {"needs": ["a"], "if": "${{ steps.a.result.db == 'warehouse' }}", "run": ":"},
        "loops": {"needs": ["a"], "for_each": "${{ steps.a.result.tables }}", "run": ":"},
        "counts": {"needs": ["a"], "if": "${{ steps.a.result.rows > 0 }}", "run": ":"},
    });
    let run = start_run(&server, steps).await;
    advance(&server, Some(&json!({"db": "***", "tables": ["***_orders"], "rows": 3})));

    let steps = &server.get(&run).await.json()["steps"];
    assert_eq!(["compares", "loops", "counts"].map(|name| &steps[name]["state"]), ["failed", "failed", "succeeded"]);
}

#[actix_web::test]
async fn a_masked_result_is_no_data_for_later_steps() {
    let server = TestServer::current(4);
    send(&server, "PUT", "/v1/secrets/pw", json!({"value": "warehouse"})).await;
    let result = json!({"tables": [{"name": "***_orders", "rows": 3}], "sizes": {"***": 1}});

    for (expression, state) in [
        ("steps.a.result", "failed"),
        ("steps.a.result.tables[0].name | upper", "failed"),
        ("steps.a.result.tables[index].name", "failed"),
        ("steps.a.result.sizes.warehouse | default(0)", "failed"),
        ("steps.a.result.tables[index].rows", "succeeded"),
        ("steps.a.result.tables | length", "succeeded"),
        ("steps.a.result.tables[0].name | replace('***', 'x')", "succeeded"),
        ("steps.plain.result", "succeeded"),
    ] {
        let value = ["${{ ", expression, " }}"].concat();
        let steps = json!({
            "a": {"env": {"P": {"secret": "pw"}}, "run": ":"},
            "plain": {"run": ":"},
            "reads": {"needs": ["a", "plain"], "for_each": [1], "env": {"VALUE": value}, "run": ":"},
        });
        let run = start_run(&server, steps).await;
        advance(&server, Some(&result));
        assert_eq!(server.get(&run).await.json()["steps"]["reads"]["state"], state, "{expression}");
    }
}

#[actix_web::test]
async fn an_unreadable_result_fails_the_steps_that_read_it() {
    let server = TestServer::current(4);
    let steps = json!({
        "one": {"run": ":"},
        "many": {"for_each": [1], "run": ":"},
        "a": {"needs": ["one"], "env": {"VALUE": "${{ steps.one.result | default('') }}"}, "run": ":"},
        "b": {"needs": ["many"], "env": {"VALUE": "${{ steps.many.results }}"}, "run": ":"},
    });
    let run = start_run(&server, steps).await;
    let too_deep = (0..130).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
    advance(&server, Some(&too_deep));

    let steps = &server.get(&format!("{run}?without_results=true")).await.json()["steps"];
    assert_eq!(["a", "b"].map(|name| &steps[name]["state"]), ["failed", "failed"]);
}
