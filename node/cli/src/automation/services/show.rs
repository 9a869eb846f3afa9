//! Prints services and their instances.

use crate::automation::last_deploy;
use crate::shared::definitions::lacking;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{joined_or, relative_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::Response;
use relais_client::types::{Instance, Service};
use serde_json::Value;

/// Says what is wrong with a service, if anything is.
pub(crate) fn trouble(service: &Service) -> Option<String> {
    if service.status != "stopped" && !service.lacks.is_empty() {
        return lacking(&service.lacks);
    }
    let of_failure = service.instances.iter().filter(|one| one.failures >= 2).find_map(|one| one.error.as_ref());
    let why = of_failure.or_else(|| current_instances(service).find_map(|one| one.reason.as_ref()));
    if ["failing", "down", "degraded"].contains(&service.status.as_str()) {
        let why = why.map(|why| format!(": {why}")).unwrap_or_default();
        return Some(one_line(&format!("it is {}{why}", service.status)));
    }
    if ["stopped", "unknown"].contains(&service.status.as_str()) {
        return None;
    }
    rolled_back(service).or_else(|| outdated_secrets(service))
}

fn rolled_back(service: &Service) -> Option<String> {
    let failed = service.rolled_back.as_ref()?;
    Some(one_line(&format!("deploy {} failed and was rolled back: {}", failed.number, failed.error.as_ref()?)))
}

fn outdated_secrets(service: &Service) -> Option<String> {
    let secret = service.instances.iter().flat_map(|one| &one.outdated_secrets).next()?;
    Some(format!(
        "an instance is using an old value of the secret `{secret}`; run `relais services restart {}` to update it",
        service.name
    ))
}

pub(super) fn warn(printer: Printer, service: &Service) -> Result<(), Failure> {
    service.warnings.iter().try_for_each(|warning| {
        let field = warning.pointer.strip_prefix('/').map_or_else(String::new, |field| format!("{field}: "));
        printer.error_bytes(format!("relais: warning: {field}{}\n", one_line(&warning.detail)).as_bytes())
    })
}

pub(super) fn list(printer: Printer, response: &Response) -> Result<(), Failure> {
    let services: Vec<Service> = response.rows("services")?;
    match printer.format {
        Format::Json => printer.json(response),
        Format::Jsonl => printer.json_rows(response, "services"),
        Format::Quiet => services.iter().try_for_each(|service| printer.line(&service.name)),
        Format::Table if services.is_empty() => {
            printer.note("no services; create one with `relais services set NAME -- COMMAND`");
            Ok(())
        }
        Format::Table => {
            let mut table = Table::new(printer, &["NAME", "STATUS", "HEALTHY", "NODES"]);
            for service in &services {
                let Service { name, status, healthy, instances, .. } = service;
                let nodes: Vec<&str> = instances.iter().filter_map(|one| one.node.as_deref()).collect();
                let nodes = if nodes.is_empty() { "-".to_owned() } else { nodes.join(", ") };
                let healthy = if status == "unknown" { "?".to_owned() } else { healthy.to_string() };
                table.row([name, status, &format!("{healthy} of {}", current_instances(service).count()), &nodes]);
            }
            table.print()?;
            let mut troubles =
                services.iter().filter_map(|service| Some(format!("{}: {}", service.name, trouble(service)?)));
            troubles.try_for_each(|line| printer.line(&line))
        }
    }
}

pub(super) fn one(printer: Printer, response: &Response) -> Result<(), Failure> {
    let (service, all) = (response.json::<Service>()?, response.json::<Value>()?);
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(response),
        Format::Quiet => return printer.line(&service.name),
        Format::Table => {}
    }
    let mut table = Table::key_values(printer);
    for field in [
        "name",
        "status",
        "project",
        "command",
        "image",
        "mounts",
        "shm_size",
        "count",
        "port",
        "health",
        "healthy_for",
        "on_disconnect",
        "with",
        "queue",
    ] {
        match &all[field] {
            Value::Null => {}
            Value::String(text) => table.field(field, text.as_str()),
            other => table.field(field, &other.to_string()),
        }
    }
    table.field("project deployed", &service.project_deploy.as_ref().map(last_deploy::in_words).unwrap_or_default());
    if let Some(deploy) = &service.deploy {
        table.field("deploy", &format!("{}, {}", deploy.number, deploy.state));
        table.field("  why", &rolled_back(&service).unwrap_or_default());
    }
    table.field("lacks", &service.lacks.join(", "));
    table.field("alerts go to", &joined_or(&service.channels, "nobody"));
    for one in &service.instances {
        let mut text = one.state.clone();
        text.extend(one.node.iter().map(|node| format!(" on {node}")));
        text.extend(one.address.iter().map(|address| format!(" at {address}")));
        text.extend(one.started_at.iter().map(|at| format!(", started {}", relative_time(Some(at), response.date))));
        text.extend(one.outdated.then_some(", using an outdated definition"));
        table.field(&format!("instance {}", one.number), &format!("{text}; job {}", one.job));
        table.field("  why", one.reason.as_deref().unwrap_or_default());
        table.field("  older secrets", &one.outdated_secrets.join(", "));
        one.error
            .iter()
            .for_each(|error| table.field("  last failure", &format!("{error} ({} in a row)", one.failures)));
    }
    table.print()?;
    warn(printer, &service)
}

/// Returns the instances without those that drain beside their replacement, which is listed next.
pub(super) fn current_instances(service: &Service) -> impl Iterator<Item = &Instance> {
    service.instances.chunk_by(|one, next| one.number == next.number).filter_map(<[Instance]>::last)
}

pub(super) fn places(printer: Printer, response: &Response) -> Result<(), Failure> {
    let service: Service = response.json()?;
    let healthy: Vec<&Instance> = service.instances.iter().filter(|one| one.state == "healthy").collect();
    if service.status == "unknown" {
        let name = &service.name;
        return Err(Failure::Local(format!(
            "can't tell where {name} is running, because this node can't reach a dispatcher; run `relais doctor`"
        )));
    }
    if healthy.is_empty() {
        let why = trouble(&service).unwrap_or_else(|| format!("it is {}", service.status));
        return Err(Failure::Local(format!("{} has no healthy instance; {why}", service.name)));
    }
    match printer.format {
        Format::Json => printer.json(response),
        Format::Jsonl => printer.json_rows(response, "instances"),
        Format::Table | Format::Quiet => healthy
            .iter()
            .filter_map(|one| one.address.as_ref().or(one.node.as_ref()))
            .try_for_each(|place| printer.line(place)),
    }
}
