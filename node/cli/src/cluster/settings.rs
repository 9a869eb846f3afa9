//! `relais cluster set` and `relais cluster settings`.

use crate::failure::{Failure, one_line};
use crate::output::table::Table;
use crate::output::{Format, Printer};
use relais_client::{Client, Request, Response, types};
use relais_protocol::kept::KeepIn;
use relais_protocol::settings::Settings;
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
            Failure::Usage(format!("`{text}` is not KEY=VALUE; `relais cluster settings` lists the settings"))
        })?;
        let key = key.trim();
        // The value is checked by the node, which may have another version.
        if Settings::default().text(key).is_none() {
            let known = Settings::KEYS.join(", ");
            return Err(Failure::Usage(format!("unknown setting `{key}`; the settings are {known}")));
        }
        if patch.insert(key.to_owned(), Value::from(value)).is_some() {
            return Err(Failure::Usage(format!("`{key}` is given twice; give it once")));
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
        "takeover" => "when the remaining node of a pair takes over: available, off, tiebreak:HOST:PORT, fence:COMMAND",
        "takeover_after" => "how long the other node must be unreachable before that",
        "lease" => "how long jobs continue without contact to the dispatcher",
        "pair_lease" => "the same for a cluster of two nodes",
        "reassign_after" => "how long a node can be silent before its jobs are reassigned",
        "max_lease" => "how long a job can stay paused, and the longest wait for a long job",
        "retry_elsewhere" => "the longest that a retry waits for a node on which its job has not failed",
        "voters" => "number of nodes that store the journal and vote: 1, 3, 5 or 7",
        "replace_after" => "how long a voter must be unreachable before another node replaces it",
        "ephemeral_timeout" => "how long an ephemeral node must be lost before it is removed",
        "priority_aging" => "how long a job can be overtaken, for each point of priority below 100",
        "retention" => "how long ended jobs and their output are kept",
        "retention_count" => "the maximum number of ended jobs to keep",
        "retention_runs" => "the last runs of each schedule and workflow that stay beyond those limits",
        "summary_retention" => "how long those runs and the summaries of all runs are kept",
        "summary_retention_count" => "the maximum number of summaries of runs",
        "plain_http" => "whether other machines may use unencrypted HTTP: allow, refuse",
        "idempotency_retention" => "how long a new idempotency key prevents a duplicate",
        "audit_retention" => "how long `relais audit` shows who changed what",
        "audit_retention_count" => "the maximum number of entries of `relais audit`",
        "backup_folder" => "the folder for scheduled backups, or none",
        "backup_every" => "the interval between scheduled backups",
        "backup_keep" => "the number of scheduled backups to keep",
        "backup_passphrase_file" => "the file on each voter with the passphrase for scheduled backups",
        "output_copies" => "number of nodes that keep the output of an ended job: 1 to 5",
        "alert_to" => "the channels for the trouble of the cluster, and of work that names none",
        "alert_late" => "when work without a rule of its own is late, or none",
        "heartbeat_url" => "the URL that is called each minute, for a monitor outside, or none",
        "isolation" => "whether the queues of limited tokens run only on isolated nodes: optional, required",
        "service_slots" => "the most slots for the services of each queue without a limit of its own, or none",
        "keep_in" => "where workflows keep files beyond 16 MiB: CONNECTION, CONNECTION:PATH, or none",
        "page_url" => "the address of the web page for the links in alerts, or none",
        "resources" => "the counted resources that all nodes share",
        "paused" => "whether the cluster starts no job, fires no schedule and sends nothing",
        "drill" => "whether `relais drill` may inject faults into this cluster",
        _ => "",
    }
}
