//! Checks that the work that `free_text.py` left open receives its non-ASCII text intact.

use super::{Archive, Opened};
use serde_json::{Value, json};

const TEXT: &str = "März-東京-🚀";

impl Opened {
    pub(super) fn finish_work_with_free_text(&self) {
        self.post("/v1/queues/texts:resume", &json!({}));
        assert_eq!(self.await_success(self.archive.id("text_process"))["result"], TEXT);

        let scheduled = self.post("/v1/schedules/text-report:trigger", &json!({}));
        assert_eq!(self.await_success(scheduled["id"].as_str().expect("an id"))["result"], TEXT);

        self.finish_run_with_free_text();
    }

    fn finish_run_with_free_text(&self) {
        let run = self.archive.id("text_run");
        assert_eq!(self.complete_task("text-gate", &Value::Null)["payload"]["args"], json!([TEXT]));
        self.await_success(run);

        assert_eq!(self.steps(run)["query"]["result"]["rows"], json!([{TEXT: TEXT}]));
        assert!(self.archive.path(&format!("files/copied/{TEXT}/{TEXT}.csv")).exists());
        let message = self.await_message("the step's message", |message| message["data"]["run"] == run);
        assert_eq!(message["data"]["text"], TEXT);
    }
}

#[test]
fn a_stored_step_sends_its_non_ascii_header() {
    let opened = Opened::data_directory(Archive::of("0.9.0"));
    opened.unpause();
    opened.complete_task("header-gate", &Value::Null);
    opened.await_success(opened.archive.id("text_request"));

    assert_eq!(opened.receiver.header_values("x-file-name"), [TEXT]);
    opened.await_message("the request's body", |body| body["file"] == TEXT);
}
