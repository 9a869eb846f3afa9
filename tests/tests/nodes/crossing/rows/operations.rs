//! The rows of deploys, alerts and logins.

use crate::nodes::crossing::expect::Expect::{Alive, NoAlert, Noted, Received, Shows, SignedOut};
use crate::nodes::crossing::expect::Times::{AtLeastOnce, OncePerHistory};
use crate::nodes::crossing::expect::{HalfDone, succeeded};
use crate::nodes::crossing::work::{Outcome, Work, exec, text_of};
use serde_json::{Value, json};

/// One of two instances is replaced, and the new one becomes healthy only at the release.
pub(super) fn deploy(work: &Work) -> Outcome<HalfDone> {
    let path = format!("services/{}", work.name);
    let definition = |version: &str, needed_file: &str| {
        let script = format!("echo $$ >> '{}'; exec sleep 3600", work.folder.join(version).display());
        let health =
            json!({"command": ["test", "-e", needed_file], "every": "1s", "timeout": "30s", "start_period": "10m"});
        json!({"command": ["sh", "-c", script], "queue": work.name, "count": 2, "health": health, "healthy_for": "1s"})
    };

    work.put(&path, &definition("old", "/"))?;
    work.await_all(&[Shows(path.clone(), "/deploy/state", json!("succeeded"))])?;
    work.put(&path, &definition("new", &work.gate_file()))?;
    work.await_all(&[Alive("old", 1), Alive("new", 1)])?;

    Ok(HalfDone::expecting([
        Shows(path.clone(), "/deploy/state", json!("succeeded")),
        Shows(path.clone(), "/deploy/number", json!(2)),
        Shows(path, "/status", json!("healthy")),
        Alive("old", 0),
        Alive("new", 2),
    ]))
}

/// An alert is open, and the same work succeeds at the release.
pub(super) fn alert(work: &Work) -> Outcome<HalfDone> {
    fn bill(work: &Work, fail_times: u32) -> Outcome<String> {
        work.submit(json!({"kind": "noop", "name": "bill", "payload": {"fail_times": fail_times},
            "retry": {"max_attempts": 1}, "alert": {"to": [work.name]}}))
    }

    work.receiver.open();
    work.store_channel()?;
    let failed = bill(work, 9)?;
    work.await_all(&[Received("alert.failed", AtLeastOnce)])?;

    // Both sides of a split know this failure, so the merge must keep it.
    let still_failed = Shows(format!("jobs/{failed}"), "/state", json!("failed"));
    let expected = [Received("alert.recovered", AtLeastOnce), NoAlert, still_failed];
    Ok(HalfDone::expecting(expected).after(|work| bill(work, 0).map(drop)))
}

/// A person has two logins. At the release, the person ends one and submits a job with the other.
pub(super) fn login(work: &Work) -> Outcome<HalfDone> {
    let sign_in = |device: &str| {
        let code = json!({"device_code": format!("{}-{device}", work.name)});
        text_of(&work.post("login/device", &code)?, "token")
    };
    let kept = sign_in("desk")?;
    let ended = sign_in("laptop")?;

    Ok(HalfDone::expecting([Noted("submitted", OncePerHistory), SignedOut(ended.clone())]).after(move |work| {
        work.send_as(&ended, "DELETE", "login", &Value::Null)?;
        let job = work.send_as(&kept, "POST", "jobs", &work.with_defaults(exec(&work.note("submitted"))))?;
        work.await_all(&[succeeded(&text_of(&job, "id")?)])
    }))
}
