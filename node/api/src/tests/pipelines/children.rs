//! Steps with `workflow`.

use super::*;
use crate::tests::history::{DAY_MS, clean_up_after};

fn shop() -> Value {
    json!({
        "params": {"city": {}},
        "result": "${{ params.city }} ${{ run.date }} ${{ run.previous_time }}",
        "steps": {
            "book": {"run": ":"},
            "check": {"needs": ["book"], "command": ["echo", "${{ params.city }}"]},
            "unlock": {"needs": {"check": "finished"}, "run": ":"},
        },
    })
}

fn chain() -> Value {
    let call = json!({"name": "shop", "params": {"city": "${{ item }}"}});
    json!({
        "on": {"schedule": {"cron": "0 7 * * *", "time_zone": "Asia/Tokyo"}},
        "steps": {"shops": {"for_each": ["kobe", "nara", "oita"], "parallel": 2, "workflow": call}},
    })
}

/// Three levels on one slot: `group` calls `chain`, which calls `shop` three times.
async fn family() -> TestServer {
    let server = TestServer::current(1);
    put(&server, "shop", shop()).await;
    put(&server, "chain", chain()).await;
    put(&server, "group", json!({"timeout": "1h", "steps": {"all": {"workflow": "chain"}}})).await;
    server
}

#[actix_web::test]
async fn children_take_turns_with_the_time_of_their_parent_and_return_results() {
    let server = family().await;
    let run = start(&server, "chain", "03-01T22:00").await;
    assert_eq!(runs_of(&server, "shop").await.len(), 2);

    work(&server, None);
    let ended = get(&server, &run).await;
    assert_eq!(ended["state"], "succeeded");
    assert_says(&ended["steps"]["shops"]["results"][2], "oita 2021-03-02 2021-02-28T22:00");
    let listed = get(&server, &format!("runs?parent={}", ended["id"].as_str().unwrap())).await;
    assert_eq!(listed["runs"].as_array().unwrap().len(), 3);
}

#[actix_web::test]
async fn a_continued_run_repeats_only_what_has_failed_in_its_descendants() {
    let server = family().await;
    let run = start(&server, "group", "03-01T22:00").await;
    work(&server, Some("nara"));
    assert_says(&get(&server, &run).await["error"], "step `check` failed");

    let mut mended = shop();
    mended["steps"]["book"]["run"] = json!("true");
    mended["steps"]["check"]["command"] = json!(["true"]);
    put(&server, "shop", mended).await;
    let preview = send(&server, "POST", &format!("{run}:preview-retry"), json!({})).await;
    assert_eq!(preview["outdated_children"], json!(["shop"]));
    assert_says(&preview["steps"], "all.shops.check");

    for (latest, continued) in [(json!(null), 0), (json!(false), 1)] {
        let wish = json!({"despite_warnings": true, "latest": latest});
        assert_eq!(send(&server, "POST", "runs:retry?state=failed", wish).await["continued"], continued);
    }
    assert_eq!(work(&server, Some("nara")), ["shop.check", "shop.unlock"]);
    assert_eq!(get(&server, &run).await["state"], "failed");

    send(&server, "POST", &format!("{run}:retry"), json!({"latest": true, "keep_succeeded": true})).await;
    assert_eq!(work(&server, Some("nara")), ["shop.check", "shop.unlock"]);
    assert_says(&get(&server, &run).await["steps"]["all"]["result"][1], "nara");

    send(&server, "POST", &format!("{run}:retry"), json!({"from": "all"})).await;
    assert_eq!(work(&server, None).len(), 9);
}

#[actix_web::test]
async fn a_cancel_reaches_all_children_and_the_second_one_their_clean_ups() {
    for (cancels, clean_ups) in [(1, 2), (2, 0)] {
        let server = family().await;
        let run = start(&server, "group", "03-01T22:00").await;
        for _ in 0..cancels {
            act(&server, &run, "cancel").await;
        }
        assert_eq!(get(&server, &run).await["state"], "running", "a process is still there");

        assert_eq!(work(&server, None).iter().filter(|name| *name == "shop.unlock").count(), clean_ups);
        assert_eq!(get(&server, &run).await["state"], "cancelled");
        assert_eq!(runs_of(&server, "shop").await.len(), 2);
    }
}

#[actix_web::test]
async fn a_timeout_fails_a_run_and_begins_anew_in_the_next_round() {
    let server = family().await;
    let run = start(&server, "group", "03-01T22:00").await;
    server.node.pass(3_600_001);
    work(&server, None);

    let ended = get(&server, &run).await;
    assert_eq!(ended["state"], "failed");
    assert_says(&ended["error"], "timed out after 1h; step `all`");

    act(&server, &run, "retry").await;
    work(&server, None);
    assert_eq!(get(&server, &run).await["state"], "succeeded");
}

#[actix_web::test]
async fn each_channel_hears_of_a_failure_once() {
    for (of_child, alerts) in [(json!(["ops"]), 1), (json!(["ops", "shops"]), 2)] {
        let server = family().await;
        for name in ["ops", "shops"] {
            send(&server, "PUT", &format!("channels/{name}"), json!({"type": "webhook", "url": "http://localhost/"}))
                .await;
        }
        send(&server, "PATCH", "cluster/settings", json!({"alert_to": ["ops"]})).await;
        let mut child = shop();
        child["alert"] = json!({"to": of_child});
        put(&server, "shop", child).await;

        start(&server, "group", "03-01T22:00").await;
        work(&server, Some("nara"));
        let page = get(&server, "alerts").await;
        assert_eq!(page["total"], alerts, "{page}");
    }
}

#[actix_web::test]
async fn children_stay_as_long_as_their_parent() {
    let server = family().await;
    send(&server, "PATCH", "cluster/settings", json!({"retention_runs": 0})).await;
    let run = start(&server, "group", "03-01T22:00").await;
    work(&server, Some("nara"));
    clean_up_after(&server, 100 * DAY_MS);

    act(&server, &run, "retry").await;
    assert_eq!(work(&server, None), ["shop.check", "shop.unlock"]);
    for _level in 0..3 {
        clean_up_after(&server, 50 * DAY_MS);
    }
    assert_eq!(server.node.jobs(), 0);
}

#[actix_web::test]
async fn mistakes_between_workflows_are_found_when_they_are_applied() {
    let server = family().await;
    let mistakes = [
        ("shop", json!({"workflow": "group"}), "`shop` calls `group`, which calls `chain`, which calls `shop`"),
        ("shop", json!({"wait": {"workflow": "chain"}}), "creates a cycle"),
        ("other", json!({"workflow": "shop"}), "`city` of `shop` is missing"),
        ("other", json!({"workflow": "${{ run.id }}"}), "workflow name can't be an expression"),
        ("other", json!({"workflow": "chain", "retry": {"max_attempts": 2}}), "set it on the sub-workflow's steps"),
        ("other", json!({"wait": {"workflow": "chain", "shift": "yesterday"}}), "/steps/a/wait/shift"),
    ];
    for (name, step, why) in mistakes {
        let refused = server.send_json("PUT", &format!("/v1/workflows/{name}"), &json!({"steps": {"a": step}})).await;
        assert_says(&refused.problem(400), why);
    }

    assert_says(&put(&server, "shop", json!({"steps": one_step()})).await["warnings"], "breaks the workflow `chain`");
    server.delete("/v1/workflows/shop").await;
    assert_eq!(get(&server, "workflows/chain").await["status"], "incomplete");
}

#[actix_web::test]
async fn depth_and_descendants_have_limits() {
    let server = TestServer::current(1);
    for level in 0..12 {
        put(&server, &format!("w{level}"), json!({"steps": {"a": {"workflow": format!("w{}", level + 1)}}})).await;
    }
    let deep = start(&server, "w0", "03-01T22:00").await;
    assert_says(&get(&server, &deep).await["error"], "more than 10 levels");

    put(&server, "w1", json!({"steps": {"a": {"for_each": "${{ range(10000) }}", "workflow": "w11"}}})).await;
    let wide = start(&server, "w0", "03-01T22:00").await;
    assert_says(&get(&server, &wide).await["error"], "more than 10000 child runs");
}

#[actix_web::test]
async fn children_are_listed_newest_first_on_all_pages() {
    let server = TestServer::current(4);
    put(&server, "shop", json!({"params": {"number": {"type": "integer"}}, "steps": one_step()})).await;
    let call = json!({"name": "shop", "params": {"number": "${{ item }}"}});
    put(&server, "all", json!({"steps": {"each": {"for_each": [1, 2, 3, 4, 5, 6, 7], "workflow": call}}})).await;
    start(&server, "all", "03-01T02:30").await;
    work(&server, None);

    let mut numbers = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = get(&server, &format!("runs?workflow=shop&limit=3{cursor}")).await;
        numbers.extend(page["runs"].as_array().unwrap().iter().map(|run| run["params"]["number"].as_u64().unwrap()));
        let Some(next) = page["next_cursor"].as_str() else { break };
        cursor = format!("&cursor={next}");
    }
    assert_eq!(numbers, [7, 6, 5, 4, 3, 2, 1]);
}
