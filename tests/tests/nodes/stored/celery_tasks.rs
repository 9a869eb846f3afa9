//! A Celery worker with today's library runs the tasks that `celery_tasks.py` left open.

use super::{Archive, Opened};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Child, Command};

struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Opened {
    fn python(&self) -> Command {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut python = Command::new("python-new");
        python.current_dir(tests.join("tests/nodes/stored/celery_app"));
        python.env("PYTHONPATH", tests.join("../clients/python/src")).env("PYTHONDONTWRITEBYTECODE", "1");
        python
            .env("RELAIS_ADDR", self.cluster.nodes[0].http.to_string())
            .env("RELAIS_TOKEN", self.archive.token("admin"));
        python
    }
}

#[test]
#[ignore = "needs Python with Celery"]
fn the_celery_tasks_of_0_8_0_end() {
    let opened = Opened::data_directory(Archive::of("0.8.0"));
    opened.unpause();
    let task_id = |name: &str| opened.archive.id(&format!("celery_{name}"));

    let retried = opened.get(&format!("/v1/jobs?label=celery_id={}", task_id("retried")));
    opened.post(&format!("/v1/jobs/{}:start", retried["jobs"][0]["id"].as_str().expect("an id")), &json!({}));
    let worker = opened.python().args(["-m", "relais_jobs", "worker", "--celery", "kitchen:app"]).spawn();
    let _worker = Worker(worker.expect("`.ci/common.sh` installs python-new"));

    let tasks = ["queued", "chain", "chord", "retried", "lost"].map(task_id);
    let output = opened.python().args(["kitchen.py", "await_results"]).args(tasks).output().expect("Python can be run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let results: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(results, json!([5, 13, 6, 1, "WorkerLostError"]));
}
