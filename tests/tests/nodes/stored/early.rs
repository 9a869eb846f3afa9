//! Opens the archives of 0.1.0 and 0.5.0, and finishes the work that `make_early.py` left open.

use super::{Archive, Opened, difference, wording};
use serde_json::json;

impl Opened {
    fn assert_shows_early(&self, part: &str) {
        let answers = self.archive.stored[part].as_object().expect("answers");
        assert!(answers.len() > 15, "the archive has the answers for all objects");
        for (target, shown) in answers {
            assert_eq!(difference(&self.get(target), &wording::reworded(shown)), None, "{target}");
        }
    }

    fn finish_early_work(&self) {
        let id = |name: &str| self.archive.id(name);
        let keyed = json!({"kind": "noop", "payload": {}, "queue": "held", "idempotency_key": "once"});
        let unique = json!({"kind": "noop", "payload": {}, "unique": {"key": "März-東京-🚀", "on_conflict": "return"}});
        assert_eq!(self.post("/v1/jobs", &keyed)["id"], id("keyed"));
        assert_eq!(self.post("/v1/jobs", &unique)["id"], id("unique"));

        self.post("/v1/queues/held:resume", &json!({}));
        self.post(&format!("/v1/jobs/{}:retry", id("failed")), &json!({}));
        for name in ["keyed", "dependent", "unique", "text", "failed", "interrupted"] {
            self.await_success(id(name));
        }
        self.await_answer("the group", &format!("/v1/groups/{}", id("group")), |group| group["state"] == "succeeded");

        if self.archive.is_at_least("0.5.0") {
            self.finish_work_of_0_5_0();
        }
    }

    fn finish_work_of_0_5_0(&self) {
        self.await_success(self.archive.id("sealed"));
        for (queue, status) in [("etl-a", 201), ("other", 403)] {
            let job = json!({"kind": "noop", "payload": {}, "queue": queue});
            assert_eq!(self.post_as("limited", "/v1/jobs", &job).0, status, "{queue}");
        }

        let files = self.archive.path("files");
        self.call("PUT", "/v1/connections/disk", &json!({"type": "file", "path": files}));
        self.archive.add_file("from/new");
        let copy = self.post("/v1/schedules/increments:trigger", &json!({}));
        self.await_success(copy["id"].as_str().expect("an id"));
        assert_eq!(["new", "old"].map(|name| files.join("to").join(name).exists()), [true, false]);
    }
}

fn check_data_directory(version: &str) {
    let opened = Opened::data_directory(Archive::of(version));
    opened.assert_shows_early("reopened");
    assert!(!opened.cluster.nodes[0].log().contains("damaged"), "the journal is taken as it is");
    opened.finish_early_work();
}

#[test]
fn the_data_directory_of_0_1_0_opens_whole_and_its_work_ends() {
    check_data_directory("0.1.0");
}

#[test]
fn the_data_directory_of_0_5_0_opens_whole_and_its_work_ends() {
    check_data_directory("0.5.0");
}

#[test]
fn the_backup_of_0_5_0_is_restored_whole_and_its_work_ends() {
    let opened = Opened::backup(Archive::of("0.5.0"));
    opened.assert_shows_early("restored");
    opened.finish_early_work();
}
