//! Keys, names and alerts that two teams or two tenants share by accident.

use super::queue_admins::{done, two_teams};
use super::*;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::schedules::schedule::{DueSchedule, ScheduleName};

fn with_key(queue: &str, unique: Value) -> Value {
    json!({"kind": "noop", "queue": queue, "payload": {}, "unique": unique})
}

fn finish_running(server: &TestServer, outcome: AttemptOutcome) {
    let (job, _) = server.node.ledger().running_on(NodeId(1)).next().unwrap();
    server.node.finish(&job.to_string(), outcome);
}

#[actix_web::test]
async fn a_unique_key_of_another_queue_gets_a_warning_unless_its_scope_is_the_queue() {
    let server = two_teams(0);
    let first = done(&server, "root", "POST jobs", with_key("shop", json!({"key": "load"}))).await;
    let second = done(&server, "root", "POST jobs", with_key("etl-a", json!({"key": "load"}))).await;
    assert!(second["id"] == first["id"] && second["warnings"].to_string().contains("scope"), "{second}");

    let own = with_key("etl-a", json!({"key": "load", "scope": "queue"}));
    let third = done(&server, "etl", "POST jobs", own.clone()).await;
    assert_ne!(third["id"], first["id"]);
    assert_eq!(done(&server, "etl", "POST jobs", own).await["id"], third["id"]);
}

#[actix_web::test]
async fn a_schedule_whose_key_another_team_holds_is_skipped_and_says_why() {
    let server = two_teams(0);
    let foreign = done(&server, "shop", "POST jobs", with_key("shop", json!({"key": "load"}))).await;
    let schedule = json!({"cron": "@yearly", "job": with_key("etl-a", json!({"key": "load"}))});
    done(&server, "etl", "PUT schedules/nightly", schedule).await;
    ask(&server, "etl", "POST schedules/nightly:trigger", json!({})).await.problem(409);
    server.node.pass(1_000);
    let name = ScheduleName::parse("nightly").unwrap();
    let of = server.node.ledger().schedule(&name).unwrap().0.changed;
    let due = DueSchedule { name, of, scheduled_at: server.node.now(), fields: Fields::default() };
    server.node.apply(vec![Record::ScheduleFired(Box::new(due))]);

    let shown = done(&server, "etl", "GET schedules/nightly", Value::Null).await.to_string();
    assert!(shown.contains(r#""state":"skipped""#) && shown.contains("scope: queue"), "{shown}");
    assert!(!shown.contains(foreign["id"].as_str().unwrap()), "{shown}");
}

#[actix_web::test]
async fn a_new_workflow_has_none_of_the_runs_of_another_teams_deleted_one() {
    let server = two_teams(1);
    let workflow = |queue| json!({"defaults": {"queue": queue}, "steps": {"a": {"run": ":"}}});
    done(&server, "shop", "PUT workflows/daily", workflow("shop")).await;
    let run = done(&server, "shop", "POST workflows/daily:run", json!({})).await;
    decide(&server);
    finish_running(&server, AttemptOutcome::Succeeded);
    decide(&server);
    let id = run["id"].as_str().unwrap();
    assert!(done(&server, "root", "GET workflows", Value::Null).await.to_string().contains(id));

    done(&server, "shop", "DELETE workflows/daily", Value::Null).await;
    server.node.pass(1);
    done(&server, "etl", "PUT workflows/daily", workflow("etl-a")).await;
    assert!(!done(&server, "root", "GET workflows", Value::Null).await.to_string().contains(id));
}

#[actix_web::test]
async fn only_a_success_of_the_same_share_ends_its_alert() {
    let server = two_teams(1);
    done(&server, "shop", "PUT channels/ops", json!({"type": "webhook", "url": "http://127.0.0.1:9/"})).await;
    done(&server, "shop", "PUT queues/shop", json!({"alert": {"to": ["ops"]}})).await;

    let ends =
        [("a", AttemptOutcome::Failed, 1), ("b", AttemptOutcome::Succeeded, 1), ("a", AttemptOutcome::Succeeded, 0)];
    for (share, outcome, open) in ends {
        let job = json!({"kind": "noop", "queue": "shop", "name": "sync", "payload": {}, "share": share});
        done(&server, "shop", "POST jobs", job).await;
        finish_running(&server, outcome);
        let alerts = done(&server, "shop", "GET alerts", Value::Null).await;
        assert_eq!(alerts["alerts"].as_array().unwrap().len(), open, "after {share}: {alerts}");
    }
}

#[actix_web::test]
async fn a_job_with_a_debounce_key_replaces_one_that_waits_for_its_retry() {
    let server = two_teams(1);
    let job = json!({"kind": "noop", "queue": "shop", "payload": {}, "debounce": {"key": "k", "delay": "1ms"},
        "retry": {"max_attempts": 3, "initial_interval": "1h"}});
    let old = done(&server, "shop", "POST jobs", job.clone()).await["id"].as_str().unwrap().to_owned();
    server.node.pass(1_000);
    finish_running(&server, AttemptOutcome::Failed);

    let new = done(&server, "shop", "POST jobs", job).await;
    let replaced = done(&server, "shop", &format!("GET jobs/{old}"), Value::Null).await;
    assert_eq!([&replaced["state"], &replaced["replaced_by"]], [&json!("cancelled"), &new["id"]]);
    ask(&server, "shop", &format!("POST jobs/{old}:retry"), json!({})).await.problem(409);
}

#[actix_web::test]
async fn only_those_who_may_replace_a_workflow_see_its_private_values() {
    let server = TestServer::current(1);
    let steps = json!({
        "load": {"run": "./load.sh", "env": {"KEY": "marker-1", "TZ": "UTC"}},
        "call": {"http": {"url": "http://ann:marker-2@a.test/", "headers": {"X-Key": "marker-3"}}},
    });
    send(&server, "PUT", "workflows/w", json!({"defaults": {"env": {"ALL": "marker-4"}}, "steps": steps})).await;
    let run = send(&server, "POST", "workflows/w:run", json!({})).await;
    let run = format!("runs/{}", run["id"].as_str().unwrap());
    decide(&server);

    for (role, sees_values) in [("read", false), ("operate", false), ("submit", true)] {
        add_token(&server, role, json!([{"role": role}]));
        let mut seen = String::new();
        for path in ["workflows", "workflows/w", "workflows/w/source", &run, &format!("{run}/source"), "jobs"] {
            let response = ask(&server, role, &format!("GET {path}"), Value::Null).await;
            assert_eq!(response.status, 200, "{path}: {}", response.text);
            seen += &response.text;
        }
        assert!(seen.contains("./load.sh"));
        assert_eq!(
            [1, 2, 3, 4].map(|number| seen.contains(&format!("marker-{number}"))),
            [sees_values; 4],
            "{role}: {seen}"
        );
    }
}
