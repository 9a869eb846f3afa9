//! The rows of jobs outside of workflows.

use crate::nodes::crossing::expect::Expect::{
    File, Inserted, Noted, Received, RequestHeld, ScriptHeld, Shows, TransactionHeld,
};
use crate::nodes::crossing::expect::Times::{AtLeastOnce, Never, Once, OncePerHistory};
use crate::nodes::crossing::expect::{HalfDone, succeeded};
use crate::nodes::crossing::work::{HELD_PATH, Outcome, Work, exec, keep_trying, text_of};
use relais_spec::job::hash;
use serde_json::{Value, json};

fn depending_on(id: &str, mut job: Value) -> Value {
    job["depends_on"] = json!([{"id": id}]);
    job
}

pub(super) fn script(work: &Work) -> Outcome<HalfDone> {
    let job = work.submit(exec(&work.hold_and_note("done")))?;
    work.await_all(&[ScriptHeld])?;
    Ok(HalfDone::expecting([succeeded(&job), Noted("done", OncePerHistory)]))
}

/// The job with the set starts only after the release, so no node has its file in a cache.
pub(super) fn file_set(work: &Work) -> Outcome<HalfDone> {
    let script = work.note("next");
    let list = format!("{} 644 {} bin/next.sh\n", hash(script.as_bytes()), script.len());
    let mut next = exec("sh bin/next.sh");
    let status = work.ask_as(&work.token, "POST", "files", &json!({"texts": [script, list]}))?.status;
    if status != 204 {
        return Err(format!("the upload has the status {status}"));
    }
    next["files"] = json!([{"path": ".", "size": list.len(), "sha256": hash(list.as_bytes())}]);

    let first = work.submit(exec(&work.hold_and_note("done")))?;
    let next = work.submit(depending_on(&first, next))?;
    work.await_all(&[ScriptHeld])?;
    Ok(HalfDone::expecting([succeeded(&next), Noted("next", OncePerHistory)]))
}

pub(super) fn http(work: &Work) -> Outcome<HalfDone> {
    let payload = json!({"url": work.receiver.url(HELD_PATH), "method": "POST", "body": "order"});
    let job = work.submit(json!({"kind": "http", "payload": payload, "retry": keep_trying()}))?;
    work.await_all(&[RequestHeld])?;
    Ok(HalfDone::expecting([succeeded(&job), Received("order", OncePerHistory)]))
}

pub(super) fn sql(work: &Work) -> Outcome<HalfDone> {
    let job = work.submit(json!({"kind": "sql", "payload": work.insert_and_hold("payment")}))?;
    work.await_all(&[TransactionHeld])?;
    Ok(HalfDone::expecting([succeeded(&job), Inserted("payment", Once)]))
}

pub(super) fn export(work: &Work) -> Outcome<HalfDone> {
    let from = json!({"connection": "database", "query": format!("select await_gate('{}') as gate", work.name)});
    let to = json!({"connection": "share", "path": format!("{}/export.csv", work.name)});
    let job = work.submit(json!({"kind": "copy", "payload": {"from": from, "to": to}}))?;
    work.await_all(&[TransactionHeld])?;
    Ok(HalfDone::expecting([succeeded(&job), File("export.csv", &["gate", "passed"])]))
}

pub(super) fn external(work: &Work) -> Outcome<HalfDone> {
    let job = work.submit(json!({"kind": "external", "payload": {}}))?;
    let next = work.submit(depending_on(&job, exec(&work.note("next"))))?;
    let first_lease = lease(work)?;

    let expected = [Shows(format!("jobs/{job}"), "/result", json!(7)), succeeded(&next), Noted("next", OncePerHistory)];
    Ok(HalfDone::expecting(expected).after(move |work| {
        let complete = |id: &str| work.post(&format!("leases/{id}:complete"), &json!({"result": 7})).map(drop);
        // A restore ends the lease. A worker then takes the job again.
        complete(&first_lease).or_else(|refusal| {
            let second_lease = lease(work).map_err(|problem| format!("{refusal}; then {problem}"))?;
            complete(&second_lease)
        })
    }))
}

fn lease(work: &Work) -> Outcome<String> {
    work.until(|| text_of(&work.post("leases", &json!({"queues": [work.name], "lease": "1h"}))?[0], "lease_id"))
}

/// One member has ended, two are held, and a job depends on the group.
pub(super) fn array(work: &Work) -> Outcome<HalfDone> {
    let held = work.hold_and_note("member-$RELAIS_ARRAY_INDEX");
    let mut array = exec(&format!("if [ $RELAIS_ARRAY_INDEX = 0 ]; then {}; else {held}; fi", work.note("member-0")));
    array["array"] = json!({"count": 3});
    let group = text_of(&work.post("jobs", &work.with_defaults(array))?, "group")?;
    let next = work.submit(depending_on(&group, exec(&work.note("next"))))?;
    work.await_all(&[ScriptHeld, Shows(format!("groups/{group}"), "/counts/succeeded", json!(1))])?;

    Ok(HalfDone::expecting([
        succeeded(&next),
        Shows(format!("groups/{group}"), "/state", json!("succeeded")),
        Noted("member-0", Once),
        Noted("member-1", OncePerHistory),
        Noted("member-2", OncePerHistory),
        Noted("next", OncePerHistory),
    ]))
}

pub(super) fn webhook(work: &Work) -> Outcome<HalfDone> {
    work.receiver.open();
    let parent = work.submit(exec(&work.hold_and_note("parent")))?;
    let job = work.submit(depending_on(&parent, work.receiver.job(HELD_PATH, &json!({}))))?;
    work.await_all(&[ScriptHeld])?;
    Ok(HalfDone::expecting([succeeded(&job), Received("job.succeeded", AtLeastOnce)]))
}

pub(super) fn scheduled(work: &Work) -> Outcome<HalfDone> {
    let path = format!("schedules/{}", work.name);
    work.put(&path, &json!({"cron": "@yearly", "job": work.with_defaults(exec(&work.hold_and_note("done")))}))?;
    let job = text_of(&work.post(&format!("{path}:trigger"), &json!({}))?, "id")?;
    work.await_all(&[ScriptHeld])?;
    Ok(HalfDone::expecting([succeeded(&job), Noted("done", OncePerHistory)]))
}

pub(super) fn debounced(work: &Work) -> Outcome<HalfDone> {
    fn submit(work: &Work, effect: &str, delay: &str) -> Outcome<String> {
        let mut job = exec(&work.note(effect));
        job["debounce"] = json!({"key": "index", "delay": delay});
        work.submit(job)
    }

    let old = submit(work, "old", "1h")?;
    let expected = [
        Shows(format!("jobs?queue={}&state=succeeded", work.name), "/jobs/0/state", json!("succeeded")),
        Shows(format!("jobs/{old}"), "/state", json!("cancelled")),
        Noted("old", Never),
        Noted("new", OncePerHistory),
    ];
    Ok(HalfDone::expecting(expected).after(|work| submit(work, "new", "1s").map(drop)))
}

/// A person cancels one of two waiting jobs. The other side of a split still has both as open work.
pub(super) fn cancelled(work: &Work) -> Outcome<HalfDone> {
    work.post(&format!("queues/{}:pause", work.name), &json!({}))?;
    let wrong = work.submit(exec(&work.note("wrong")))?;
    let right = work.submit(exec(&work.note("right")))?;

    let expected = [
        succeeded(&right),
        Shows(format!("jobs/{wrong}"), "/state", json!("cancelled")),
        Noted("wrong", Never),
        Noted("right", OncePerHistory),
    ];
    Ok(HalfDone::expecting(expected).after(move |work| {
        work.post(&format!("jobs/{wrong}:cancel"), &json!({}))?;
        work.post(&format!("queues/{}:resume", work.name), &json!({})).map(drop)
    }))
}
