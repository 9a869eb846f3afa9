//! Finds the workflows whose expected file has not come.

use crate::base::node::Node;
use crate::jobs::scans;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::jobs::file::FileHash;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::ScheduleRow;
use relais_protocol::workflows::workflow::Version;
use relais_workflow::{Expectation, FileHistory, Workflow};
use std::collections::BTreeMap;

/// The expected files of the current version of each workflow with `on.files`.
#[derive(Default)]
pub(super) struct MissingFiles(BTreeMap<FileHash, Option<Expectation>>);

impl MissingFiles {
    /// Returns the records for the trouble that has begun or ended.
    pub(super) fn check(&mut self, node: &Node) -> Vec<Record> {
        self.read_new_versions(node);

        let ledger = node.ledger.read();
        let of_files = ledger.alerts().filter(|state| state.work.kind == WorkKind::ExpectedFile);
        let mut alerts: BTreeMap<&str, &AlertState> =
            of_files.filter_map(|state| Some((state.alert.subject.name()?, state))).collect();

        let mut records = Vec::new();
        for (row, _) in ledger.schedules() {
            let Some(version) = watching_version(row) else { continue };
            match self.0.get(&version.sha256) {
                Some(Some(expected)) => {
                    records.extend(review(&ledger, row, expected, alerts.remove(row.schedule.name.as_str())));
                }
                Some(None) => {}
                // The next check reads this version.
                None => _ = alerts.remove(row.schedule.name.as_str()),
            }
        }

        // A recovery would say that the file has come.
        let ids: Vec<String> = alerts.into_values().filter(|state| state.is_open()).map(AlertState::id).collect();
        if !ids.is_empty() {
            let note = "the workflow no longer expects a file".to_owned();
            records.push(Record::AlertsDismissed { ids, by: String::new(), note });
        }
        records
    }

    fn read_new_versions(&mut self, node: &Node) {
        let mut known = std::mem::take(&mut self.0);
        let versions: Vec<Version> =
            node.ledger.read().schedules().filter_map(|(row, _)| watching_version(row).cloned()).collect();

        for version in versions {
            let read = || {
                let text = Workflow::stored_text(&node.ledger.read(), &version)?;
                Some(Workflow::load(&text).ok()?.expected_file)
            };
            if let Some(expected) = known.remove(&version.sha256).or_else(read) {
                self.0.insert(version.sha256, expected);
            }
        }
    }
}

fn watching_version(row: &ScheduleRow) -> Option<&Version> {
    row.schedule.definition().watch().and(row.schedule.definition().version())
}

fn review(ledger: &Ledger, row: &ScheduleRow, expected: &Expectation, alert: Option<&AlertState>) -> Vec<Record> {
    let subject = Ledger::subject_of_definition(&row.schedule);
    let condition = |why| Record::AlertCondition(Box::new(subject.clone()), WorkKind::ExpectedFile, why);
    let last_file_at = scans::last_arrival(ledger, row.schedule.name.as_str());

    // Only a scan can tell that a file is not there. A scan that fails has its own alert.
    let Some(scan) = ledger.scans(&row.schedule).find(|scan| scan.state.name() == StateName::Succeeded) else {
        return Vec::new();
    };
    if let Some(open) = alert.filter(|state| state.is_open()) {
        let has_come = last_file_at >= Some(open.failed_at);
        return if has_come { vec![condition(None)] } else { Vec::new() };
    }

    let history = FileHistory {
        defined_at: row.fields.set_at().copied().unwrap_or(row.created_at),
        last_file_at,
        closed_at: alert.and_then(|state| state.closure.as_ref()).map(|closure| closure.at),
        scanned_at: scan.created_at,
    };
    match expected.why_overdue(&history) {
        // The first record ends trouble that was dismissed, so that the next missing file is news.
        Some(why) if !row.paused => vec![condition(None), condition(Some(why))],
        _ => Vec::new(),
    }
}
