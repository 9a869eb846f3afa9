//! Workflows with `on.after`.

use super::*;

/// `plan` follows `orders`, which runs by the first schedule, and `rates`.
async fn following(first: (&str, &str), second: (&str, &str)) -> TestServer {
    let server = TestServer::current(8);
    put_timed(&server, "orders", first.0, first.1).await;
    put_timed(&server, "rates", second.0, second.1).await;
    let plan = json!({"on": {"after": {"workflows": ["orders", "rates"]}}, "overlap": "forbid", "steps": one_step()});
    put(&server, "plan", plan).await;
    server
}

pub(super) async fn succeed(server: &TestServer, runs: &[(&str, &str)]) {
    for (name, time) in runs {
        start(server, name, time).await;
        work(server, None);
    }
}

pub(super) async fn planned(server: &TestServer) -> Vec<String> {
    let runs = runs_of(server, "plan").await;
    let mut times: Vec<String> = runs.iter().map(|run| run["time"].as_str().unwrap()[5..16].to_owned()).collect();
    times.sort();
    times
}

#[actix_web::test]
async fn equal_schedules_are_matched_by_their_times() {
    let server = following(("0 * * * *", "UTC"), ("@hourly", "UTC")).await;
    succeed(&server, &[("orders", "03-01T08:00"), ("rates", "03-01T09:00")]).await;
    assert!(planned(&server).await.is_empty());

    succeed(&server, &[("rates", "03-01T08:00"), ("orders", "03-01T09:20"), ("rates", "03-01T08:00")]).await;
    assert_eq!(planned(&server).await, ["03-01T08:00", "03-01T09:20"]);
}

#[actix_web::test]
async fn other_schedules_are_matched_by_the_date_in_the_zone_of_each() {
    let server = following(("0 1 * * *", "Asia/Tokyo"), ("0 20,21 * * *", "America/New_York")).await;
    succeed(&server, &[("orders", "03-01T16:00"), ("rates", "03-02T01:00")]).await;
    assert!(planned(&server).await.is_empty(), "it is the 2nd in Tokyo, and the 1st in New York");

    succeed(&server, &[("rates", "03-03T01:00"), ("rates", "03-03T02:00")]).await;
    assert_eq!(planned(&server).await, ["03-03T01:00"]);
}

#[actix_web::test]
async fn each_night_of_a_backfill_gets_one_run_when_it_has_been_mended() {
    let server = following(("30 2 * * *", "UTC"), ("0 4 * * *", "UTC")).await;
    for name in ["orders", "rates"] {
        let nights = json!({"from": "2021-03-01", "to": "2021-03-03", "parallel": 3});
        send(&server, "POST", &format!("workflows/{name}:backfill"), nights).await;
    }
    work(&server, Some("rates"));
    assert!(planned(&server).await.is_empty());

    send(&server, "POST", "runs:retry?workflow=rates", json!({})).await;
    decide_all(&server);
    running(&server).iter().for_each(|job| server.node.finish(&job.id.to_string(), AttemptOutcome::Succeeded));
    decide_all(&server);
    assert_eq!(running(&server).len(), 1, "the runs of `plan` may not overlap");

    assert_eq!(work(&server, None).len(), 3);
    assert_eq!(planned(&server).await, ["03-01T04:00", "03-02T04:00", "03-03T04:00"]);
}

#[actix_web::test]
async fn a_new_or_paused_follower_does_not_start_for_the_past() {
    let server = TestServer::current(1);
    put(&server, "orders", json!({"steps": one_step()})).await;
    succeed(&server, &[("orders", "03-01T01:00")]).await;

    put(&server, "plan", json!({"on": {"after": "orders"}, "steps": one_step()})).await;
    act(&server, "workflows/plan", "pause").await;
    succeed(&server, &[("orders", "03-01T02:00")]).await;

    act(&server, "workflows/plan", "resume").await;
    succeed(&server, &[("orders", "03-01T03:00"), ("orders", "03-01T04:00")]).await;
    assert_eq!(planned(&server).await, ["03-01T03:00", "03-01T04:00"]);
}

#[actix_web::test]
async fn all_children_of_a_step_must_have_succeeded() {
    let server = TestServer::current(1);
    let shop = json!({"params": {"city": {}}, "steps": {"a": {"command": ["echo", "${{ params.city }}"]}}});
    let call = json!({"name": "shop", "params": {"city": "${{ item }}"}});
    put(&server, "shop", shop).await;
    put(&server, "chain", json!({"steps": {"a": {"for_each": ["kobe", "nara"], "parallel": 1, "workflow": call}}}))
        .await;
    put(&server, "plan", json!({"on": {"after": ["shop"]}, "steps": one_step()})).await;

    let run = start(&server, "chain", "03-01T01:00").await;
    assert_eq!(work(&server, Some("nara")), ["shop.a", "shop.a"]);
    act(&server, &run, "retry").await;
    assert_eq!(work(&server, None), ["shop.a", "plan.work"]);
}

#[actix_web::test]
async fn a_shift_pairs_the_runs_of_one_night_in_either_order() {
    let server = following(("0 23 * * *", "UTC"), ("0 1 * * *", "UTC")).await;
    let after = json!([{"workflow": "orders", "shift": "-1d"}, "rates"]);
    let plan = put(&server, "plan", json!({"on": {"after": after}, "steps": one_step()})).await;
    assert_eq!(plan["times"], "after orders (shift -1d) and rates");

    succeed(&server, &[("rates", "03-01T01:00"), ("orders", "03-01T23:00")]).await;
    assert!(planned(&server).await.is_empty());
    succeed(&server, &[("rates", "03-02T01:00"), ("rates", "03-03T01:00"), ("orders", "03-02T23:00")]).await;
    succeed(&server, &[("orders", "03-02T23:30")]).await;
    assert_eq!(planned(&server).await, ["03-02T01:00", "03-03T01:00"]);
}

#[actix_web::test]
async fn schedules_that_pair_badly_or_never_get_a_warning() {
    for (orders, shift, rates, expected) in [
        ("0 23 * * *", None, "0 1 * * *", Some("{workflow: orders, shift: -1d}")),
        ("0 23 * * *", Some("-1d"), "0 1 * * *", None),
        ("0 23 * * *", Some("0d"), "0 1 * * *", None),
        ("0 23 * * *", None, "0 * * * *", None),
        ("0 3 * * *", None, "0 1 * * *", None),
        ("0 3 * * sat", None, "0 3 * * mon-fri", Some("never scheduled for the same date")),
        ("0 3 * * sat", Some("-2d"), "0 3 * * mon-fri", None),
    ] {
        let server = following((orders, "UTC"), (rates, "UTC")).await;
        let after = json!([{"workflow": "orders", "shift": shift}, "rates"]);
        let plan = put(&server, "plan", json!({"on": {"after": after}, "steps": one_step()})).await;
        match expected {
            Some(part) => assert_says(&plan["warnings"], part),
            None => assert!(!plan["warnings"].to_string().contains("/on/after"), "{plan}"),
        }
    }
}

#[actix_web::test]
async fn wrong_options_of_a_followed_workflow_are_refused() {
    let server = following(("0 3 * * *", "UTC"), ("0 1 * * *", "UTC")).await;
    for (after, part) in [
        (json!([{"workflow": "orders", "shift": "-1d"}]), "without `shift`"),
        (json!([{"workflow": "orders", "shift": "-1d"}, "orders"]), "two different shifts"),
        (json!([{"workflow": "orders", "shift": "soon"}, "rates"]), "not a valid time offset"),
        (json!([{"workflow": "orders", "params": "all"}]), "a map or `any`"),
        (json!([{"workflow": "orders", "params": {"shop": 1}}]), "parameter"),
    ] {
        let plan = json!({"on": {"after": after}, "steps": one_step()});
        assert_says(&server.send_json("PUT", "/v1/workflows/plan", &plan).await.json()["errors"], part);
    }
}
