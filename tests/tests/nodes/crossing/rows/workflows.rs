//! The rows of workflows.

use crate::nodes::crossing::expect::Expect::{
    Inserted, NoAlert, Noted, Received, RequestHeld, ScriptHeld, Shows, TransactionHeld,
};
use crate::nodes::crossing::expect::Times::{Once, OncePerHistory};
use crate::nodes::crossing::expect::{HalfDone, succeeded};
use crate::nodes::crossing::work::{Outcome, Work, keep_trying, text_of};
use serde_json::{Value, json};

/// The first step has left a result and a file. One item is held, and the other has not started.
pub(super) fn steps(work: &Work) -> Outcome<HalfDone> {
    let first = format!(r#"{}; echo kept > kept; echo '["a", "b"]' > "$RELAIS_RESULT_FILE""#, work.note("first"));
    let run = work.run(&json!({
        "first": {"run": first, "keep": ["kept"]},
        "items": {"needs": ["first"], "for_each": "${{ steps.first.result }}", "parallel": 1,
            "env": {"ITEM": "${{ item }}"}, "run": work.hold_and_note("item-$ITEM")},
        "last": {"needs": ["first", "items"], "run": format!("grep -q kept kept; {}", work.note("last"))},
    }))?;
    work.await_all(&[ScriptHeld])?;

    Ok(HalfDone::expecting([
        succeeded(&run),
        Noted("first", Once),
        Noted("item-a", OncePerHistory),
        Noted("item-b", OncePerHistory),
        Noted("last", OncePerHistory),
        NoAlert,
    ]))
}

/// The last step has no job yet, so each history makes one of its own.
pub(super) fn sql_steps(work: &Work) -> Outcome<HalfDone> {
    let run = work.run(&json!({
        "first": {"sql": work.insert("first")},
        "held": {"needs": ["first"], "sql": work.insert_and_hold("held")},
        "last": {"needs": ["held"], "sql": work.insert("last")},
    }))?;
    work.await_all(&[TransactionHeld])?;
    Ok(HalfDone::expecting([succeeded(&run), Inserted("first", Once), Inserted("held", Once), Inserted("last", Once)]))
}

/// A row is staged, and its cursor has not moved yet. The next night must not take that row again.
pub(super) fn staging(work: &Work) -> Outcome<HalfDone> {
    let stage = work.name.to_lowercase().replace('-', "_");
    let sql = |query: &str| json!({"connection": "database", "query": query});
    let from = json!({"connection": "database", "query": "select 1 as id", "since": {"column": "id"}});
    // Unless the merge is named, `held` could be it, and only a person may repeat it after a split. Version 0.8 can't name it.
    let commit = if work.begins_with_last_release { json!("run") } else { json!({"after": "merge"}) };
    let cursor = json!({"name": work.name, "commit": commit});
    let steps = json!({
        "clear": {"sql": sql(&format!("create table if not exists {stage} (id int); delete from {stage}"))},
        "pull": {"needs": ["clear"], "copy": {"from": from, "to": {"connection": "database", "table": stage}, "cursor": cursor}},
        "held": {"needs": ["pull"], "run": work.hold_and_note("passed")},
        "merge": {"needs": ["held"], "sql": sql(&format!("insert into effects select '{}', 'row' from {stage}", work.name))},
    });
    let workflow = work.store("main", json!({"overlap": "queue", "steps": steps}))?;
    let first = work.start(&workflow)?;
    work.await_all(&[ScriptHeld])?;
    let second = work.start(&workflow)?;
    Ok(HalfDone::expecting([succeeded(&first), succeeded(&second), Inserted("row", Once)]))
}

pub(super) fn message(work: &Work) -> Outcome<HalfDone> {
    work.store_channel()?;
    let run =
        work.run(&json!({"tell": {"message": {"to": [work.name], "text": "shipped"}, "retry": keep_trying()}}))?;
    work.await_all(&[RequestHeld])?;
    Ok(HalfDone::expecting([succeeded(&run), Received("shipped", OncePerHistory)]))
}

pub(super) fn approval(work: &Work) -> Outcome<HalfDone> {
    let run = work.run(&json!({
        "ask": {"approval": {"text": "Pay?"}},
        "pay": {"needs": ["ask"], "sql": work.insert("payment")},
    }))?;
    let question = [Shows(format!("runs/{run}"), "/steps/ask/state", json!("waiting"))];
    work.await_all(&question)?;

    Ok(HalfDone::expecting([succeeded(&run), Inserted("payment", Once), NoAlert]).after(move |work| {
        work.await_all(&question)?;
        work.post(&format!("runs/{run}:approve"), &json!({"step": "ask"})).map(drop)
    }))
}

/// One child is held, and the other has not started.
pub(super) fn children(work: &Work) -> Outcome<HalfDone> {
    let query = format!("insert into effects values ('{}', :part)", work.name);
    let book = json!({"connection": "database", "query": query, "params": {"part": "${{ params.part }}"}});
    let steps = json!({"held": {"run": work.hold_and_note("passed")}, "book": {"needs": ["held"], "sql": book}});
    let child = work.store("child", json!({"params": {"part": {"type": "string"}}, "steps": steps}))?;

    let call = json!({"name": child, "params": {"part": "${{ item }}"}});
    let run = work.run(&json!({"parts": {"for_each": ["a", "b"], "parallel": 1, "workflow": call}}))?;
    work.await_all(&[ScriptHeld])?;
    Ok(HalfDone::expecting([succeeded(&run), Inserted("a", Once), Inserted("b", Once), NoAlert]))
}

fn store_upstream(work: &Work) -> Outcome<String> {
    work.store("upstream", json!({"steps": {"held": {"run": work.hold_and_note("upstream")}}}))
}

pub(super) fn follower(work: &Work) -> Outcome<HalfDone> {
    let upstream = store_upstream(work)?;
    let steps = json!({"book": {"sql": work.insert("followed")}});
    let follower = work.store("follower", json!({"on": {"after": {"workflows": [upstream]}}, "steps": steps}))?;
    work.start(&upstream)?;
    work.await_all(&[ScriptHeld])?;

    let runs = format!("runs?workflow={follower}");
    Ok(HalfDone::expecting([
        Shows(runs.clone(), "/runs/0/state", json!("succeeded")),
        Shows(runs, "/runs/1", Value::Null),
        Inserted("followed", Once),
    ]))
}

/// No gate can hold a time, so on a slow machine that wait ends before the disturbance.
pub(super) fn waits(work: &Work) -> Outcome<HalfDone> {
    let upstream = store_upstream(work)?;
    work.start(&upstream)?;
    let run = work.run(&json!({
        "other": {"wait": {"workflow": upstream}},
        "pause": {"wait": {"duration": "12s"}},
        "last": {"needs": ["other", "pause"], "run": work.note("last")},
    }))?;
    work.await_all(&[ScriptHeld, Shows(format!("runs/{run}"), "/steps/other/state", json!("waiting"))])?;
    Ok(HalfDone::expecting([succeeded(&run), Noted("last", OncePerHistory)]))
}

pub(super) fn file_wait(work: &Work) -> Outcome<HalfDone> {
    let file = json!({"connection": "share", "path": format!("{}/inbox/ready", work.name)});
    let run = work.run(&json!({
        "ready": {"wait": {"file": file, "every": "2s", "quiet": "0s", "timeout": "1h"}},
        "last": {"needs": ["ready"], "run": work.note("last")},
    }))?;
    work.await_all(&[Shows(format!("runs/{run}"), "/steps/ready/state", json!("waiting"))])?;
    Ok(HalfDone::expecting([succeeded(&run), Noted("last", OncePerHistory)]).after(|work| work.deliver("ready")))
}

/// The workflow must remember the old file. Each history can start a run of its own for the new file.
pub(super) fn scan(work: &Work) -> Outcome<HalfDone> {
    work.deliver("old")?;
    let files = json!({"connection": "share", "path": format!("{}/inbox/", work.name), "every": "2s", "quiet": "0s"});
    let steps = json!({"load": {"env": {"FILE": "${{ params.file }}"}, "run": work.note("$(basename $FILE)")}});
    let definition = json!({"params": {"file": {"type": "string"}}, "on": {"files": files}, "steps": steps});
    let runs = format!("runs?workflow={}&state=succeeded", work.store("main", definition)?);
    work.await_all(&[Shows(runs.clone(), "/runs/0/state", json!("succeeded"))])?;

    let expected = [Shows(runs, "/runs/1/state", json!("succeeded")), Noted("old", Once), Noted("new", OncePerHistory)];
    Ok(HalfDone::expecting(expected).after(|work| work.deliver("new")))
}

/// A trial is held. It has yet to read the kept file of a real run, and to start its child.
pub(super) fn trial(work: &Work) -> Outcome<HalfDone> {
    let define = |name: &str, steps: &Value| json!({"workflow": name, "defaults": work.with_defaults(json!({})), "steps": steps});
    let mut steps = json!({"first": {"run": format!("{}; echo kept > kept", work.note("first")), "keep": ["kept"]}});
    let name = work.store("main", json!({"steps": steps}))?;
    steps["held"] = json!({"needs": ["first"], "run": work.hold_and_note("passed")});
    steps["last"] = json!({"needs": ["held"], "run": format!("grep -q kept kept; {}", work.note("last"))});

    let real = work.start(&name)?;
    work.await_all(&[succeeded(&real)])?;
    steps["call"] = json!({"needs": ["last"], "workflow": "tried-child"});
    let child = define("tried-child", &json!({"work": {"run": ":"}}));
    let body = json!({"definition": define(&name, &steps), "continues": real, "children": [child]});
    let run = text_of(&work.post("runs", &body)?, "id")?;
    work.await_all(&[ScriptHeld])?;

    Ok(HalfDone::expecting([succeeded(&run), Noted("first", Once), Noted("last", OncePerHistory), NoAlert]))
}
