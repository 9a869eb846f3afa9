//! Locks on staging tables: who waits for whom, what a retry repeats, and what happens if a split leaves two runs with one lock.

use super::*;
use relais_core::ledger::Event;

fn finish(server: &TestServer, step: &str) {
    let job = running(server).into_iter().find(|job| job.spec.name == format!("main.{step}")).expect(step);
    server.node.finish(&job.id.to_string(), AttemptOutcome::Succeeded);
    decide_all(server);
}

fn open_steps(server: &TestServer) -> Vec<String> {
    running(server).iter().map(|job| job.spec.name.clone()).collect()
}

async fn with_database() -> TestServer {
    let server = TestServer::current(4);
    let mut row = server.node.ledger().node(NodeId(1)).unwrap().clone();
    row.facts.kinds = vec!["exec".to_owned(), "copy".to_owned(), "sql".to_owned()];
    server.node.apply(vec![Record::NodeUp { node: row.id, incarnation: row.incarnation, facts: row.facts.into() }]);

    send(&server, "PUT", "connections/db", json!({"type": "sqlite", "path": "/srv/shop.db"})).await;
    server
}

/// The first run has finished these steps when the second one begins to empty the table.
async fn crossed_after(steps: &[&str]) -> (TestServer, [String; 2]) {
    let server = with_database().await;
    let copy = json!({
        "from": {"connection": "db", "table": "source", "since": {"column": "id"}},
        "to": {"connection": "db", "table": "stage"},
        "cursor": {"name": "orders", "commit": "run"},
    });
    let definition = json!({"steps": {
        "clear": {"command": ["psql", "-c", "delete from stage"]},
        "pull": {"needs": ["clear"], "copy": copy},
        "merge": {"needs": ["pull"], "command": ["psql", "-c", "insert into orders select * from stage"]},
    }});
    put(&server, "main", definition).await;

    // The driver on the other side of the split never hears of the first run.
    let mut other_side = Driver::default();
    other_side.decide(&|| server.node.ledger());
    let mut runs = Vec::new();
    for time in ["2021-03-01T22:00:00Z", "2021-03-02T22:00:00Z"] {
        let run = send(&server, "POST", "workflows/main:run", json!({"time": time})).await;
        runs.push(format!("runs/{}", run["id"].as_str().unwrap()));
    }
    let [first, second]: [String; 2] = runs.try_into().unwrap();
    other_side.follow(&[Event::Run { run: id_of(&second).parse().unwrap(), step: None }]);
    let merged_records = other_side.decide(&|| server.node.ledger());

    decide_all(&server);
    steps.iter().for_each(|step| finish(&server, step));
    assert_eq!(running(&server).len(), 1, "the second run waits");

    server.node.apply(merged_records);
    decide_all(&server);
    assert_eq!(running(&server).len(), 2);
    (server, [first, second])
}

fn id_of(run: &str) -> &str {
    run.trim_start_matches("runs/")
}

#[actix_web::test]
async fn interrupted_runs_read_their_data_anew_one_after_the_other() {
    for [early, late] in [["pull", "clear"], ["clear", "pull"]] {
        let (server, runs) = crossed_after(&["clear"]).await;
        finish(&server, early);
        assert_eq!(open_steps(&server), [format!("main.{late}")], "nothing starts beside an interrupted step");
        finish(&server, late);

        assert_eq!(work(&server, None), ["main.clear", "main.pull", "main.merge"].repeat(2));
        for run in runs {
            assert_eq!(get(&server, &run).await["state"], "succeeded");
        }
    }
}

#[actix_web::test]
async fn an_interrupted_merge_is_no_success_and_is_not_repeated_unasked() {
    let (server, [first, second]) = crossed_after(&["clear", "pull"]).await;
    finish(&server, "clear");
    finish(&server, "merge");

    assert_eq!(work(&server, None), ["main.clear", "main.pull", "main.merge"]);
    assert_eq!(get(&server, &second).await["state"], "succeeded");
    let first = get(&server, &first).await;
    assert_eq!(first["state"], "failed");
    assert_says(&first["error"], "check the destination, then retry this run");
}

fn load_with(merge: &str) -> Value {
    let copy = json!({
        "from": {"connection": "db", "table": "source", "since": {"column": "id"}},
        "to": {"connection": "db", "table": "stage", "replace": true},
        "cursor": {"name": "orders", "commit": "run"},
    });
    json!({"workflow": "main", "steps": {
        "pull": {"copy": copy},
        "merge": {"needs": ["pull"], "sql": {"connection": "db", "query": merge}},
    }})
}

/// Also returns the path of a run whose merge has failed.
async fn failed_merge(merge: &str) -> (TestServer, String) {
    let server = with_database().await;
    put(&server, "main", load_with(&format!("{merge} -- broken"))).await;
    let run = start(&server, "main", "03-01T22:00").await;
    work(&server, Some("broken"));
    (server, run)
}

#[actix_web::test]
async fn a_trial_may_not_append_the_rows_that_the_next_run_appends_again() {
    let append_to = |table: &str| format!("insert into {table} select * from stage");
    let (server, run) = failed_merge(&append_to("orders")).await;

    for options in [json!({}), json!({"continues": id_of(&run), "step": "merge"})] {
        let mut trial = options;
        trial["definition"] = load_with(&append_to("orders"));
        let refused = server.send_json("POST", "/v1/runs", &trial).await;
        assert!(refused.status == 409 && refused.text.contains("would add the same rows again"), "{}", refused.text);

        trial["definition"] = load_with(&append_to("scratch"));
        assert_says(&send(&server, "POST", "runs:preview", trial).await["warnings"], "any real run that uses");
    }

    let only_the_copy = json!({"definition": load_with(&append_to("orders")), "step": "pull"});
    assert_eq!(send(&server, "POST", "runs:preview", only_the_copy).await["warnings"], json!([]));
}

#[actix_web::test]
async fn after_the_trial_of_an_upsert_the_fixed_run_reads_its_data_anew() {
    let upsert = "insert into orders select * from stage where true on conflict do nothing";
    let (server, run) = failed_merge(upsert).await;
    send(&server, "POST", "runs", json!({"definition": load_with(upsert), "continues": id_of(&run), "step": "merge"}))
        .await;
    assert_eq!(work(&server, None), ["main.merge"]);

    put(&server, "main", load_with(upsert)).await;
    let wish = json!({"latest": true, "keep_succeeded": true});
    let preview = send(&server, "POST", &format!("{run}:preview-retry"), wish.clone()).await;
    assert_says(&preview["warnings"], "would commit it again");
    send(&server, "POST", &format!("{run}:retry"), wish).await;
    assert_eq!(work(&server, None), ["main.pull", "main.merge"]);
    assert_eq!(get(&server, &run).await["state"], "succeeded");
}

fn load_into(table: &str) -> Value {
    json!({"copy": {
        "from": {"connection": "db", "table": "source"},
        "to": {"connection": "db", "table": table, "replace": true},
    }})
}

fn after(need: &str, mut step: Value) -> Value {
    step["needs"] = json!([need]);
    step
}

fn script() -> Value {
    json!({"run": "./process.sh"})
}

#[actix_web::test]
async fn only_a_load_with_consumers_keeps_other_runs_out() {
    let approval = json!({"approval": {"text": "Done?"}});
    for (table, next, runs_side_by_side) in
        [("stage", script(), false), ("stage", approval, true), ("stage_${{ run.date }}", script(), true)]
    {
        let server = with_database().await;
        let mut pull = load_into(table);
        if table != "stage" {
            pull["allowed_names"] = json!(["stage*"]);
        }
        put(&server, "main", json!({"steps": {"pull": pull, "next": after("pull", next)}})).await;
        let first = start(&server, "main", "03-01T22:00").await;
        let second = start(&server, "main", "03-02T22:00").await;

        assert_eq!(running(&server).len(), if runs_side_by_side { 2 } else { 1 }, "{table}");
        if !runs_side_by_side {
            assert_says(&get(&server, &second).await["steps"]["pull"]["reason"], id_of(&first));
            assert_eq!(work(&server, None), ["main.pull", "main.next"].repeat(2));
        }
    }
}

#[actix_web::test]
async fn a_delete_in_another_workflow_waits_whatever_its_condition() {
    for (query, waits) in [
        ("DELETE FROM main.stage WHERE id < 0", true),
        ("drop table if exists \"Stage\" -- it is rebuilt elsewhere", true),
        ("DELETE FROM stages /* not: delete from stage */", false),
    ] {
        let server = with_database().await;
        put(&server, "main", json!({"steps": {"pull": load_into("stage"), "merge": after("pull", script())}})).await;
        put(&server, "tidy", json!({"steps": {"clear": {"sql": {"connection": "db", "query": query}}}})).await;
        start(&server, "main", "03-01T22:00").await;
        start(&server, "tidy", "03-01T22:00").await;

        assert_eq!(open_steps(&server).contains(&"tidy.clear".to_owned()), !waits, "{query}");
        assert_eq!(work(&server, None).len(), 3);
    }
}

#[actix_web::test]
async fn a_sub_workflow_shares_the_locks_of_its_caller() {
    let server = with_database().await;
    put(&server, "child", json!({"steps": {"pull": load_into("stage"), "merge": after("pull", script())}})).await;
    let call = after("pull", json!({"workflow": "child"}));
    put(&server, "main", json!({"steps": {"pull": load_into("stage"), "call": call}})).await;
    start(&server, "main", "03-01T22:00").await;
    start(&server, "main", "03-02T22:00").await;

    assert_eq!(work(&server, None), ["main.pull", "child.pull", "child.merge"].repeat(2));
}

#[actix_web::test]
async fn a_run_that_its_lock_holder_waits_for_fails_instead_of_hanging() {
    let server = with_database().await;
    put(&server, "other", json!({"steps": {"pull": load_into("stage"), "merge": after("pull", script())}})).await;
    let wait = after("pull", json!({"wait": {"workflow": "other"}}));
    put(
        &server,
        "main",
        json!({"steps": {"pull": load_into("stage"), "wait": wait, "merge": after("wait", script())}}),
    )
    .await;
    let holder = start(&server, "main", "03-01T22:00").await;
    let other = start(&server, "other", "03-01T22:00").await;

    assert_eq!(work(&server, None), ["main.pull"]);
    let cause = format!("run {} is waiting for this run, but has locked a table", id_of(&holder));
    assert_says(&get(&server, &other).await["error"], &cause);
}

#[actix_web::test]
async fn a_retry_loads_again_after_another_run_and_warns_before_it_repeats_a_consumer() {
    let steps =
        json!({"pull": load_into("stage"), "merge": after("pull", script()), "report": after("merge", script())});
    let mut with_cleanup = steps.clone();
    with_cleanup["report"]["needs"] = json!({"merge": "finished"});

    for (steps, failing, is_disturbed, repeated, warns) in [
        (&steps, "main.merge", false, ["main.merge", "main.report"].as_slice(), false),
        (&steps, "main.merge", true, &["main.pull", "main.merge", "main.report"], false),
        (&steps, "main.report", true, &["main.pull", "main.merge", "main.report"], true),
        (&with_cleanup, "main.merge", false, &["main.pull", "main.merge", "main.report"], true),
    ] {
        let server = with_database().await;
        put(&server, "main", json!({"steps": steps})).await;
        let run = start(&server, "main", "03-01T22:00").await;
        work(&server, Some(failing));
        if is_disturbed {
            start(&server, "main", "03-02T22:00").await;
            work(&server, None);
        }

        let preview = send(&server, "POST", &format!("{run}:preview-retry"), json!({})).await;
        assert_eq!(preview["warnings"].to_string().contains("a second time"), warns, "{failing}: {preview}");
        act(&server, &run, "retry").await;
        assert_eq!(work(&server, None), repeated, "{failing}");
    }
}

#[actix_web::test]
async fn a_retry_reloads_rows_whose_cursor_still_waits_for_the_merge() {
    let (server, run) = failed_merge("insert into orders select * from stage").await;

    // No run has locked the table since, but a script could have emptied it.
    act(&server, &run, "retry").await;
    assert_eq!(work(&server, None), ["main.pull", "main.merge"]);
}

#[actix_web::test]
async fn a_run_only_locks_tables_that_its_queue_can_reach() {
    let server = with_database().await;
    // A caller locks its child's table before the child's parameters have chosen the connection.
    for (queue, caller) in [("shop", "stranger"), ("etl", "rival")] {
        let database = json!({"type": "sqlite", "path": format!("/srv/{queue}.db"), "queues": [queue]});
        send(&server, "PUT", &format!("connections/{queue}"), database).await;

        let defaults = json!({"queue": queue});
        let params = json!({"database": {"choices": [queue], "default": queue}});
        let copy = json!({
            "from": {"connection": queue, "table": "source"},
            "to": {"connection": "${{ params.database }}", "table": "stage"},
        });
        let child = format!("{queue}-load");
        put(&server, &child, json!({"defaults": defaults, "params": params, "steps": {"pull": {"copy": copy}}})).await;
        let steps = json!({"load": {"workflow": child}, "merge": {"needs": ["load"], "command": ["true"]}});
        put(&server, caller, json!({"defaults": defaults, "steps": steps})).await;
    }

    let copy = json!({"from": {"connection": "etl", "table": "source"}, "to": {"connection": "etl", "table": "stage"}});
    let steps = json!({"pull": {"copy": copy}, "merge": {"needs": ["pull"], "command": ["true"]}});
    put(&server, "main", json!({"defaults": {"queue": "etl"}, "steps": steps})).await;

    for workflow in ["main", "stranger", "rival"] {
        start(&server, workflow, "03-01T22:00").await;
    }
    let mut open = open_steps(&server);
    open.sort();
    assert_eq!(open, ["main.pull", "shop-load.pull"]);
}

fn copy_into(table: &str, more: Value) -> Value {
    let mut to = json!({"connection": "db", "table": table});
    to.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"from": {"connection": "db", "table": "source"}, "to": to})
}

async fn start_twice(definition: Value) -> TestServer {
    let server = with_database().await;
    put(&server, "main", definition).await;
    for time in ["03-01T22:00", "03-02T22:00"] {
        start(&server, "main", time).await;
    }
    decide_all(&server);
    server
}

#[actix_web::test]
async fn an_upsert_takes_no_lock() {
    let pull = json!({"copy": copy_into("orders", json!({"upsert": "id"}))});
    let server = start_twice(json!({"steps": {"pull": pull, "models": {"needs": "pull", "run": ":"}}})).await;
    assert_eq!(open_steps(&server), ["main.pull", "main.pull"]);
}

#[actix_web::test]
async fn a_lock_ends_with_the_named_merge_unless_a_later_step_could_empty_the_table() {
    for (replaces, runs_at_once) in [(true, 2), (false, 1)] {
        let mut copy = copy_into("stage", if replaces { json!({"replace": true}) } else { json!({"upsert": "id"}) });
        copy["from"]["since"] = json!({"column": "id"});
        copy["cursor"] = json!({"commit": {"after": "merge"}});
        let steps = json!({"pull": {"copy": copy}, "merge": {"needs": "pull", "run": ":"}, "report": {"needs": "merge", "run": ":"}});
        let server = start_twice(json!({"steps": steps})).await;

        finish(&server, "pull");
        assert_eq!(open_steps(&server), ["main.merge"]);
        finish(&server, "merge");
        assert_eq!(open_steps(&server).len(), runs_at_once);
    }
}

#[actix_web::test]
async fn a_lock_covers_only_the_actual_table_once_its_name_is_known() {
    let server = with_database().await;
    let pull = json!({"needs": "find", "allowed_names": ["stage_*"], "copy": copy_into("stage_${{ steps.find.result }}", json!({}))});
    put(
        &server,
        "main",
        json!({"steps": {"find": {"run": ":"}, "pull": pull, "merge": {"needs": "pull", "run": ":"}}}),
    )
    .await;
    start(&server, "main", "03-01T22:00").await;
    decide_all(&server);
    for name in ["north", "south"] {
        put(&server, name, json!({"steps": {"pull": {"copy": copy_into(&format!("stage_{name}"), json!({}))}}})).await;
        start(&server, name, "03-01T22:00").await;
    }
    decide_all(&server);
    assert_eq!(open_steps(&server), ["main.find"]);

    server.node.finish_with(&running(&server)[0].id.to_string(), AttemptOutcome::Succeeded, Some("\"north\""));
    decide_all(&server);
    let mut open = open_steps(&server);
    open.sort();
    assert_eq!(open, ["main.pull", "south.pull"]);
}
