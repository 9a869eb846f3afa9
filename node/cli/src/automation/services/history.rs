//! `relais services history`: lists the deploys of a service.

use super::Name;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{joined_or, relative_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::Deploy;
use relais_client::{Client, Request};
use serde_json::Value;
use std::collections::BTreeSet;

/// The table shows so many characters of a command.
const COMMAND_CHARS: usize = 60;

pub(super) async fn print(printer: Printer, client: &Client, name: &Name) -> Result<(), Failure> {
    let response = client.send(&Request::get(format!("{}/deploys", name.path()))).await?;
    let deploys: Vec<Deploy> = response.rows("deploys")?;
    match printer.format {
        Format::Json => return printer.json(&response),
        Format::Jsonl => return printer.json_rows(&response, "deploys"),
        Format::Quiet => return deploys.iter().try_for_each(|deploy| printer.line(&deploy.number.to_string())),
        Format::Table if deploys.is_empty() => {
            printer.note("no deploys yet; changes made before version 0.7.0 weren't recorded");
            return Ok(());
        }
        Format::Table => {}
    }

    let mut table = Table::new(printer, &["DEPLOY", "STATE", "STARTED", "CAUSE", "RUNS"]);
    for (position, deploy) in deploys.iter().enumerate() {
        table.row([
            deploy.number.to_string(),
            deploy.state.clone(),
            relative_time(Some(&deploy.started_at), response.date),
            cause(deploy, deploys.get(position + 1)),
            program(&deploy.definition),
        ]);
    }
    table.print()?;

    let mut errors =
        deploys.iter().filter_map(|deploy| Some(format!("deploy {}: {}", deploy.number, deploy.error.as_ref()?)));
    errors.try_for_each(|line| printer.line(&one_line(&line)))
}

fn cause(deploy: &Deploy, before: Option<&Deploy>) -> String {
    let cause = deploy.cause.replace('_', " ");
    match (deploy.restores, before) {
        (Some(number), _) => format!("{cause} to {number}"),
        (None, Some(before)) if cause == "change" && before.number + 1 == deploy.number => {
            format!("changed {}", joined_or(&changed_fields(&before.definition, &deploy.definition), "a hidden value"))
        }
        (None, _) => cause,
    }
}

fn changed_fields(before: &Value, after: &Value) -> Vec<String> {
    let fields: BTreeSet<&String> =
        [before, after].into_iter().filter_map(Value::as_object).flat_map(|all| all.keys()).collect();
    fields.into_iter().filter(|field| before[field] != after[field]).cloned().collect()
}

fn program(definition: &Value) -> String {
    let command = definition["command"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let line = one_line(&command.collect::<Vec<_>>().join(" "));
    let more = if line.chars().count() > COMMAND_CHARS { "…" } else { "" };
    let image = definition["image"].as_str().map(|image| format!("{image} ")).unwrap_or_default();
    format!("{image}{line:.COMMAND_CHARS$}{more}")
}
