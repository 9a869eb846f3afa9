//! Followers, waits and alerts tell work apart by its period and its parameters.

use super::followers::{planned, succeed};
use super::*;
use crate::tests::history::DAY_MS;
use relais_workflow::PeriodAlerts;

/// `plan` follows `after`. `usage` can be tested with `dry`.
async fn cluster(after: Value) -> TestServer {
    let server = TestServer::current(8);
    let params = json!({"dry": {"type": "boolean", "default": false}});
    put(&server, "usage", json!({"on": {"schedule": "0 12 * * *"}, "params": params, "steps": one_step()})).await;
    put_timed(&server, "rates", "0 2 * * *", "UTC").await;
    put(&server, "plan", json!({"on": {"after": after}, "alert": {"late": "1h"}, "steps": one_step()})).await;
    server
}

async fn dry_run(server: &TestServer, time: &str, failing: Option<&str>) {
    start_with(server, "usage", time, json!({"dry": true})).await;
    work(server, failing);
}

async fn status_after_check(server: &TestServer, name: &str) -> Value {
    let mut records = PeriodAlerts::default().check(&|| server.node.ledger(), server.node.now());
    records.push(Record::Tick);
    server.node.apply(records);
    get(server, &format!("workflows/{name}")).await["status"].clone()
}

#[actix_web::test]
async fn a_run_with_other_parameters_neither_starts_nor_holds_up_a_follower() {
    let server = cluster(json!(["rates", "usage"])).await;
    succeed(&server, &[("rates", "03-01T02:00")]).await;
    dry_run(&server, "03-01T09:00", None).await;

    let plan = get(&server, "workflows/plan").await;
    assert_says(&plan["awaited"][0]["time"], "2021-03-01T12:00");
    assert_says(&plan["awaited"][0]["reason"], "different parameters");
    assert_eq!(plan["passed_over"][0]["workflow"], "usage");

    succeed(&server, &[("usage", "03-01T12:00"), ("usage", "03-02T12:00")]).await;
    dry_run(&server, "03-02T13:00", Some("usage")).await;
    succeed(&server, &[("rates", "03-02T02:00")]).await;
    assert_eq!(planned(&server).await, ["03-01T12:00", "03-02T12:00"]);
}

#[actix_web::test]
async fn followers_and_waits_choose_the_same_runs() {
    for (params, counts) in
        [(Value::Null, false), (json!({}), false), (json!({"dry": true}), true), (json!("any"), true)]
    {
        let link = json!({"workflow": "usage", "params": params});
        let server = cluster(json!([link])).await;
        put(&server, "report", json!({"steps": {"ready": {"wait": link}}})).await;
        let report = start(&server, "report", "03-01T06:00").await;

        dry_run(&server, "03-01T09:00", None).await;
        assert_eq!(planned(&server).await.len(), usize::from(counts), "{link}");
        assert_eq!(get(&server, &report).await["state"] == "succeeded", counts, "{link}");
    }
}

#[actix_web::test]
async fn a_month_counts_from_its_scheduled_date_on() {
    let server = TestServer::current(8);
    put_timed(&server, "rates", "0 2 10 * *", "UTC").await;
    put(&server, "report", json!({"steps": {"ready": {"wait": {"workflow": "rates"}}}})).await;
    let report = start(&server, "report", "03-10T06:00").await;

    for (time, state) in [("03-03T09:00", "running"), ("04-01T09:00", "running"), ("03-15T09:00", "succeeded")] {
        succeed(&server, &[("rates", time)]).await;
        assert_eq!(get(&server, &report).await["state"], state, "{time}");
    }
}

#[actix_web::test]
async fn only_a_success_with_the_same_period_and_parameters_closes_an_alert() {
    let server = cluster(json!("rates")).await;
    start(&server, "usage", "03-01T12:00").await;
    work(&server, Some("usage"));

    dry_run(&server, "03-01T13:00", None).await;
    succeed(&server, &[("usage", "03-02T00:00")]).await;
    assert_eq!(status_after_check(&server, "usage").await, "failing");
    succeed(&server, &[("usage", "03-01T00:00")]).await;
    assert_eq!(status_after_check(&server, "usage").await, "ok");
}

#[actix_web::test]
async fn a_follower_is_late_until_it_starts_or_is_paused() {
    let server = cluster(json!(["rates", "usage"])).await;
    assert_eq!(status_after_check(&server, "plan").await, "new");
    server.node.pass(2 * DAY_MS);
    assert_eq!(status_after_check(&server, "plan").await, "late");
    assert_says(&get(&server, "alerts").await, "still waiting for a successful run of `rates`");

    let now = json!({"time": server.node.now().rfc3339()});
    for (name, status) in [("rates", "late"), ("usage", "ok")] {
        send(&server, "POST", &format!("workflows/{name}:run"), now.clone()).await;
        work(&server, None);
        assert_eq!(status_after_check(&server, "plan").await, status);
    }

    server.node.pass(2 * DAY_MS);
    assert_eq!(status_after_check(&server, "plan").await, "late");
    for (action, status) in [("pause", "paused"), ("resume", "ok")] {
        act(&server, "workflows/plan", action).await;
        assert_eq!(status_after_check(&server, "plan").await, status);
    }
}
