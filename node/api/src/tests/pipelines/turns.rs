//! Two runs that are both in the middle of their turn at a staging table, as after the merge of a split.

use super::*;
use relais_protocol::document::{DocumentChange, DocumentKind};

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

    let first = start(&server, "main", "03-01T22:00").await;
    steps.iter().for_each(|step| finish(&server, step));
    let second = start(&server, "main", "03-02T22:00").await;
    assert_eq!(running(&server).len(), 1, "the second run waits");

    // A driver that knows the first run does not ask for its turn again.
    let mut driver = Driver::default();
    driver.decide(&|| server.node.ledger());
    give_turns_to(&server, &first, &second);
    driver.follow(&[relais_core::ledger::Event::Run { run: id_of(&second).parse().unwrap(), step: None }]);
    server.node.apply(driver.decide(&|| server.node.ledger()));

    decide_all(&server);
    assert_eq!(running(&server).len(), 2);
    (server, [first, second])
}

fn id_of(run: &str) -> &str {
    run.trim_start_matches("runs/")
}

fn give_turns_to(server: &TestServer, holder: &str, next: &str) {
    let mut records = Vec::new();
    for (row, document) in server.node.ledger().documents(DocumentKind::CopyMark) {
        let text = document.text.replace(id_of(holder), id_of(next));
        records.push(Record::DocumentChanged(Box::new(DocumentChange::put(row.id.clone(), text, None))));
    }
    server.node.apply(records);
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
    assert_says(&first["error"], "check its target");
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
        assert!(refused.status == 409 && refused.text.contains("would add them again"), "{}", refused.text);

        trial["definition"] = load_with(&append_to("scratch"));
        assert_says(&send(&server, "POST", "runs:preview", trial).await["warnings"], "if real runs use");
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
    assert_eq!(send(&server, "POST", &format!("{run}:preview-retry"), wish.clone()).await["warnings"], json!([]));
    send(&server, "POST", &format!("{run}:retry"), wish).await;
    assert_eq!(work(&server, None), ["main.pull", "main.merge"]);
    assert_eq!(get(&server, &run).await["state"], "succeeded");
}
