//! `relais cluster set` and `relais cluster settings`.

use crate::shared::failure::{Failure, one_line};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::{Client, Request, Response, types};
use relais_protocol::cluster::settings::Settings;
use relais_protocol::workflows::artifacts::KeepIn;
use serde_json::{Map, Value};

const PATH: &str = "/v1/cluster/settings";

/// Changes the given settings, each `KEY=VALUE`. Without any, prints all settings.
pub(super) async fn run(printer: Printer, client: &Client, given: &[String]) -> Result<(), Failure> {
    if given.is_empty() {
        return print(printer, &client.send(&Request::get(PATH)).await?);
    }

    let patch = merge_patch(given)?;
    let response = client.send(&Request::patch(PATH, Value::Object(patch.clone()).to_string())).await?;
    if printer.format == Format::Table {
        let settings: Map<String, Value> = response.json()?;
        for (key, value) in settings.iter().filter(|(key, _)| patch.contains_key(*key)) {
            printer.line(&one_line(&format!("{key} is now {}", text_of(value))))?;
        }
    } else {
        print(printer, &response)?;
    }

    if let Some(store) = given.iter().find_map(|text| KeepIn::parse(text.trim().strip_prefix("keep_in=")?).ok()) {
        warn_about_store(client, &store).await;
    }
    Ok(())
}

/// Teams that may use the store's connection can read each other's artifacts. The setting is stored already, so a failure here
/// is no error.
async fn warn_about_store(client: &Client, store: &KeepIn) {
    let response = client.send(&Request::get(format!("/v1/connections/{}", store.connection))).await;
    let Ok(connection) = response.and_then(|response| response.json::<types::Definition>()) else { return };
    for warning in &connection.warnings {
        tell!("relais: warning: {}", one_line(&warning.detail));
    }
}

/// Returns a JSON merge patch. Unknown names are refused here, before any node is contacted.
fn merge_patch(given: &[String]) -> Result<Map<String, Value>, Failure> {
    let mut patch = Map::new();
    for text in given {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            Failure::Usage(format!("`{text}` is not KEY=VALUE; run `relais cluster settings` to list the settings"))
        })?;
        let key = key.trim();
        // The value is checked by the node, which may have another version.
        if Settings::default().text(key).is_none() {
            let known = Settings::KEYS.join(", ");
            return Err(Failure::Usage(format!("unknown setting `{key}`; valid settings are {known}")));
        }
        if patch.insert(key.to_owned(), Value::from(value)).is_some() {
            return Err(Failure::Usage(format!("`{key}` is specified twice; remove one")));
        }
    }
    Ok(patch)
}

fn print(printer: Printer, response: &Response) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(response),
        Format::Quiet | Format::Table => {}
    }
    let settings: Map<String, Value> = response.json()?;
    let known = Settings::KEYS.iter().filter_map(|key| Some((*key, settings.get(*key)?)));
    let others = settings.iter().filter(|(key, _)| !Settings::KEYS.contains(&key.as_str()));
    let rows = known.chain(others.map(|(key, value)| (key.as_str(), value)));
    if printer.format == Format::Quiet {
        for (key, value) in rows {
            printer.line(&one_line(&format!("{key}={}", text_of(value))))?;
        }
        return Ok(());
    }
    let mut table = Table::new(printer, &["SETTING", "VALUE", "DESCRIPTION"]);
    for (key, value) in rows {
        table.row([key, &text_of(value), description(key)]);
    }
    table.print()
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn description(key: &str) -> &'static str {
    match key {
        "name" => "the name of the cluster",
        "takeover" => "the takeover policy for a two-node cluster: available, off, tiebreak:HOST:PORT, fence:COMMAND",
        "takeover_after" => "how long the other node must be unreachable before a takeover",
        "lease" => "how long a node starts jobs without contact with the dispatcher",
        "pair_lease" => "the same as `lease`, for a two-node cluster",
        "reassign_after" => {
            "how long a young job keeps running on an unreachable node before it is killed and reassigned"
        }
        "max_lease" => "the same as `reassign_after`, for a job that has been running at least this long",
        "retry_elsewhere" => {
            "how long a retry waits for a different node before falling back to one where the job failed"
        }
        "voters" => "number of nodes that store the journal and vote: 1, 3, 5 or 7",
        "replace_after" => "how long a voter must be unreachable before another node replaces it",
        "ephemeral_timeout" => "how long an ephemeral node can be unreachable before it is removed",
        "priority_aging" => {
            "prevents starvation: a waiting job can only be overtaken by jobs submitted within a window after it; the \
             window is this duration multiplied by (100 - the job's priority)"
        }
        "retention" => "how long finished jobs and their output are kept",
        "retention_count" => "the maximum number of finished jobs to keep",
        "retention_runs" => "how many recent runs of each schedule and workflow are exempt from the retention limits",
        "summary_retention" => "how long to keep run summaries; also the maximum age of runs kept by `retention_runs`",
        "summary_retention_count" => "the maximum number of run summaries to keep",
        "plain_http" => "whether other machines may use unencrypted HTTP: allow, refuse",
        "idempotency_retention" => "how long an idempotency key prevents duplicate submissions",
        "audit_retention" => "how long audit entries are kept",
        "audit_retention_count" => "the maximum number of audit entries to keep",
        "backup_folder" => "the directory for scheduled backups, or none",
        "backup_every" => "the interval between scheduled backups",
        "backup_keep" => "the number of scheduled backups to keep",
        "backup_passphrase_file" => {
            "the path to the passphrase file for scheduled backups; the file must exist on every voter"
        }
        "output_copies" => "number of nodes that keep a finished job's output: 1 to 5",
        "alert_to" => "the channels that receive cluster alerts; also the default channels for all other alerts",
        "alert_late" => "the default deadline for jobs and runs, or none; any that haven't succeeded by then are late",
        "heartbeat_url" => "a URL to call every minute, for external monitoring, or none",
        "isolation" => {
            "whether jobs must run on isolated nodes if their queue has a queue-limited token: optional, required"
        }
        "service_slots" => "the default number of slots that each queue's services may use, or none",
        "keep_in" => "where workflows store artifacts larger than 16 MiB: CONNECTION, CONNECTION:PATH, or none",
        "page_url" => "the web UI's address, used for links in alerts, or none",
        "resources" => "limited resources, such as licences, that all nodes share",
        "paused" => "whether the cluster is paused: no jobs start, no schedules fire and nothing is sent",
        "drill" => "whether `relais drill` may inject faults into this cluster",
        _ => "",
    }
}
