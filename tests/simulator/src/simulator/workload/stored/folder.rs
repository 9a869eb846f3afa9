//! A folder in which files arrive and change, and the scans that start a run for each version.

use super::starts::{INPUT, Starts, Work};
use crate::rng::Rng;
use crate::simulator::node::epilogue::Epilogue;
use crate::simulator::records;
use relais_core::ledger::Ledger;
use relais_core::planted::is_planted;
use relais_spec::json::Json;
use relais_workflow::ValidWorkflow;
use serde_json::json;
use std::collections::VecDeque;

const FILES: u64 = 3;
/// The share of scans that lose their last proposal. A crash does that, too, but hardly ever hits these few ms.
const CUT_SHORT_PERCENT: u64 = 20;

pub(super) struct Folder {
    pub(super) workflow: ValidWorkflow,
    files: Vec<File>,
    rng: Rng,
}

struct File {
    path: String,
    arrives_at: u64,
    /// The version that is in the folder, from 1.
    version: u64,
    last_version: u64,
}

impl File {
    fn work(&self, version: u64) -> Work {
        Work::File { path: self.path.clone(), version }
    }
}

impl Folder {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let files = json!({"connection": "partner", "path": "outbox/", "every": "1s", "param": INPUT});
        let workflow = super::workflow(rng, "loader", &json!({"files": files}));

        let file = |number| File {
            path: format!("outbox/{number}.csv"),
            arrives_at: rng.range(1_000, 9_000),
            version: 1,
            last_version: rng.range(1, 2),
        };
        Self { workflow, files: (0..FILES).map(file).collect(), rng: rng.split() }
    }

    pub(super) fn work(&self) -> impl Iterator<Item = Work> {
        self.files.iter().flat_map(|file| (1..=file.last_version).map(|version| file.work(version)))
    }

    /// Changes the files that have a run. A version that was replaced sooner could rightly stay without one.
    pub(super) fn upload(&mut self, starts: &Starts) {
        for file in &mut self.files {
            if file.version < file.last_version && starts.has_run(&file.work(file.version)) {
                file.version += 1;
            }
        }
    }

    /// Returns what a scan commits: a run for each new version, and then the list of the versions that are taken.
    pub(super) fn scan(&mut self, ledger: &Ledger, now: u64, starts: &mut Starts) -> Option<Epilogue> {
        let name = &self.workflow.schedule.name;
        let mut taken = records::taken_files(ledger, name);
        let mut proposals = VecDeque::new();

        for file in self.files.iter().filter(|file| file.arrives_at <= now) {
            let key = format!("{}@{}", file.path, file.version);
            if taken.contains(&key) {
                continue;
            }

            let run = starts.request(now, file.work(file.version));
            let params = Json::of(&json!({INPUT: file.path}));
            proposals.push_back(vec![records::keyed_run(&self.workflow, run, &params, format!("files/{name}"), &key)]);
            taken.push(key);
        }
        if proposals.is_empty() {
            return None;
        }

        proposals.push_back(vec![records::set_taken_files(name, &taken)]);
        if is_planted("file-taken-before-its-run") {
            proposals.rotate_right(1);
        }
        if self.rng.chance(CUT_SHORT_PERCENT) {
            proposals.pop_back();
        }
        Some(Epilogue { proposals, tries_again: false })
    }
}
