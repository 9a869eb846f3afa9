//! Work that needs each kind of data that version 0.5.0 stores: files, sealed values, secrets, checkpoints, connections,
//! schedules and their marks.

use super::Client;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Fails in its first attempt. It succeeds in a later one only if all of its data is there.
const SCRIPT: &str = r#"
[ -s "$RELAIS_CHECKPOINT_FILE" ] || { echo page-7 > "$RELAIS_CHECKPOINT_FILE"; exit 1; }
[ "$(cat "$RELAIS_CHECKPOINT_FILE") $(cat input) $OWN $NAMED" = "page-7 content private shared" ]"#;

/// Work that is half done.
pub(super) struct Work {
    name: String,
    folder: PathBuf,
    failed_job: String,
}

impl Client<'_> {
    /// Runs a job that fails at a checkpoint, and the first run of an incremental copy.
    pub(super) fn begin_work(&self, name: &str, parent: &Path) -> Work {
        let folder = parent.join(name);
        fs::create_dir_all(folder.join("from")).expect("a folder");
        let old = File::create(folder.join("from/old")).expect("a file");
        old.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000)).expect("a time");
        self.json("PUT", &format!("/v1/secrets/{name}"), &json!({"value": "shared"}));
        self.json("PUT", &format!("/v1/connections/{name}"), &json!({"type": "file", "path": folder}));

        let payload = json!({"command": ["sh", "-c", SCRIPT], "env": {"OWN": "private", "NAMED": {"secret": name}}});
        let spec = json!({"kind": "exec", "payload": payload, "files": [{"path": "input", "content": "content"}]});
        let failed_job = self.await_end(&self.json("POST", "/v1/jobs", &spec), "failed");

        let from = json!({"connection": name, "path": "from/", "modified": {"since": "last_success"}});
        let job = json!({"kind": "copy", "payload": {"from": from, "to": {"connection": name, "path": "to/"}}});
        self.json("PUT", &format!("/v1/schedules/{name}"), &json!({"cron": "@yearly", "job": job}));
        let copy =
            self.await_end(&self.json("POST", &format!("/v1/schedules/{name}:trigger"), &json!({})), "succeeded");
        // Now only the mark tells that this file was copied.
        self.ask("DELETE", &format!("/v1/jobs/{copy}"), &Value::Null);
        fs::remove_file(folder.join("to/old")).expect("a copy");
        Work { name: name.to_owned(), folder, failed_job }
    }

    /// Waits for the end of a job, checks its state, and returns its id.
    fn await_end(&self, job: &Value, state: &str) -> String {
        let id = job["id"].as_str().or(job["job"].as_str()).expect("an id").to_owned();
        let ended = self.cluster.until("the end of a job", |_| {
            Some(self.json("GET", &format!("/v1/jobs/{id}"), &Value::Null)).filter(|job| job["finished_at"].is_string())
        });
        assert_eq!(ended["state"], state, "{ended}");
        id
    }
}

impl Work {
    /// Checks that the job continues at its checkpoint, and the copy at its mark.
    pub(super) fn continue_at(&self, client: &Client<'_>) {
        client.await_end(&client.json("POST", &format!("/v1/jobs/{}:retry", self.failed_job), &json!({})), "succeeded");
        fs::write(self.folder.join("from/new"), "new").expect("a file");
        client
            .await_end(&client.json("POST", &format!("/v1/schedules/{}:trigger", self.name), &json!({})), "succeeded");
        assert_eq!(["new", "old"].map(|name| self.folder.join("to").join(name).exists()), [true, false]);
    }
}
