//! Trials beside real runs.

use super::*;
use crate::tests::history::{DAY_MS, clean_up_after, history};

fn id_of(path: &str) -> &str {
    path.trim_start_matches("runs/")
}

fn orders(load: &str) -> Value {
    json!({"workflow": "orders", "params": {"shop": {"default": "kobe"}}, "steps": {
        "fetch": {"run": ":"},
        "load": {"needs": ["fetch"], "command": ["echo", load, "${{ params.shop }} ${{ run.date }} ${{ steps.fetch.state }}"]},
        "send": {"needs": ["load"], "run": ":"},
    }})
}

/// Also returns the path of a real run that has failed at `load`.
async fn failed_night() -> (TestServer, String) {
    let server = TestServer::current(4);
    put(&server, "orders", orders("broken")).await;
    let run = start_with(&server, "orders", "03-01T02:00", json!({"shop": "nara"})).await;
    work(&server, Some("broken"));
    (server, run)
}

async fn try_out(server: &TestServer, body: Value) -> String {
    format!("runs/{}", send(server, "POST", "runs", body).await["id"].as_str().unwrap())
}

async fn assert_refused(server: &TestServer, path: &str, body: Value, part: &str) {
    let response = server.send_json("POST", &format!("/v1/{path}"), &body).await;
    assert!(response.status >= 400 && response.text.contains(part), "{}", response.text);
}

#[actix_web::test]
async fn one_step_and_then_the_rest_go_on_from_a_real_run_and_leave_it_as_it_is() {
    let (server, real) = failed_night().await;
    let before = get(&server, &real).await;

    let one =
        try_out(&server, json!({"definition": orders("mended"), "continues": id_of(&real), "step": "load"})).await;
    decide_all(&server);
    let load = running(&server).pop().unwrap();
    assert!(load.is_trial() && load.spec.payload.contains("nara 2021-03-01 succeeded"), "{load:?}");
    assert_eq!(work(&server, None), ["orders.load"]);
    assert_eq!(get(&server, &one).await["state"], "succeeded");

    let rest = try_out(&server, json!({"definition": orders("mended"), "continues": id_of(&one)})).await;
    assert_eq!(work(&server, None), ["orders.send"]);
    assert_eq!(get(&server, &rest).await["steps"]["fetch"]["taken_from"], id_of(&real));

    send(&server, "POST", &format!("{rest}:retry"), json!({"from": "load"})).await;
    assert_eq!(work(&server, None), ["orders.load", "orders.send"]);
    assert_eq!(server.delete(&format!("/v1/jobs/{}", id_of(&rest))).await.status, 204);
    assert_eq!(get(&server, &real).await, before);
}

#[actix_web::test]
async fn a_trial_never_becomes_real_work() {
    let (server, real) = failed_night().await;
    let trial = try_out(&server, json!({"definition": orders("broken"), "environment": "dev"})).await;
    work(&server, Some("broken"));

    assert_eq!(history(&server, "").await.len(), 1);
    assert_eq!(history(&server, "with_trials=true").await.iter().filter(|run| run["trial"] == true).count(), 1);
    assert_refused(
        &server,
        &format!("{trial}:retry"),
        json!({"latest": true}),
        "can't be retried with a stored version",
    )
    .await;
    let in_prod = json!({"definition": orders("mended"), "continues": id_of(&trial), "environment": "prod"});
    assert_refused(&server, "runs", in_prod, "--env dev").await;

    assert_eq!(send(&server, "POST", "runs:retry", json!({"ids": [id_of(&trial)]})).await["refused"], 1);
    let continued = send(&server, "POST", "runs:retry?workflow=orders", json!({})).await;
    assert_eq!(continued["runs"].as_array().unwrap().len(), 1);
    assert_eq!(continued["runs"][0]["id"], id_of(&real));
}

#[actix_web::test]
async fn a_step_alone_needs_what_it_reads_and_must_really_succeed() {
    let server = TestServer::current(4);
    assert_refused(&server, "runs", json!({"definition": orders("x"), "step": "load"}), "reads `steps.fetch`").await;

    let steps =
        json!({"allowed": {"run": "broken", "allow_failure": true}, "off": {"if": "${{ params.go }}", "run": ":"}});
    let definition = json!({"workflow": "w", "params": {"go": {"type": "boolean", "default": false}}, "steps": steps});
    for step in ["allowed", "off"] {
        let trial = try_out(&server, json!({"definition": definition, "step": step})).await;
        work(&server, Some("broken"));
        assert_eq!(get(&server, &trial).await["state"], "failed", "{step}");
    }
}

#[actix_web::test]
async fn children_are_trials_and_keep_the_items_and_steps_that_have_succeeded() {
    let server = TestServer::current(4);
    let call = json!({"name": "orders", "params": {"shop": "${{ item }}"}});
    let parent = json!({"workflow": "all", "steps": {"shops": {"for_each": ["kobe", "nara"], "workflow": call}}});
    put(&server, "orders", orders("stored")).await;
    put(&server, "all", parent.clone()).await;
    let real = start(&server, "all", "03-01T02:00").await;
    work(&server, Some("nara"));

    assert_refused(
        &server,
        "runs",
        json!({"definition": parent, "children": []}),
        "must include the workflow `orders`",
    )
    .await;
    let body = json!({"definition": parent, "children": [orders("edited")], "continues": id_of(&real)});
    let trial = try_out(&server, body).await;
    assert_eq!(work(&server, Some("stored")), ["orders.load", "orders.send"]);

    assert_eq!(get(&server, &trial).await["steps"]["shops"]["items"]["succeeded"], 2);
    assert_eq!(get(&server, &format!("runs?parent={}", id_of(&trial))).await["runs"][0]["trial"], true);
}

#[actix_web::test]
async fn a_run_stays_while_a_trial_reads_it_and_no_step_runs_without_it() {
    let (server, real) = failed_night().await;
    let trial = try_out(&server, json!({"definition": orders("broken"), "continues": id_of(&real)})).await;
    let job = format!("/v1/jobs/{}", id_of(&real));
    clean_up_after(&server, 500 * DAY_MS);
    assert_eq!(server.delete(&job).await.status, 409);

    work(&server, Some("broken"));
    assert_eq!(server.delete(&job).await.status, 204);
    assert_says(&get(&server, &trial).await["steps"]["fetch"]["reason"], "deleted");
    assert_refused(&server, &format!("{trial}:retry"), json!({}), "was deleted").await;
    assert_refused(&server, "runs", json!({"definition": orders("x"), "continues": id_of(&trial)}), "was deleted")
        .await;
}

#[actix_web::test]
async fn a_preview_has_the_known_values_and_no_password() {
    let (server, real) = failed_night().await;
    let mut definition = orders("https://me:hunter2@db.example/${{ run.id }}");
    definition["vars"] = json!({"db": "scratch"});
    definition["steps"]["load"]["env"] =
        json!({"DB": "${{ vars.db }}", "KEY": "hunter2", "SHOP": "${{ params.shop }}"});

    let preview =
        send(&server, "POST", "runs:preview", json!({"definition": definition, "continues": id_of(&real)})).await;
    assert_eq!(preview["steps"][0]["action"], "keep");
    for part in ["nara 2021-03-01 succeeded", "${{ run.id }}", r#""DB":"scratch""#, r#""SHOP":"nara""#] {
        assert_says(&preview["steps"][1]["values"], part);
    }
    assert!(!preview.to_string().contains("hunter2"), "{preview}");
    assert_eq!(runs_of(&server, "orders").await.len(), 1);
}
