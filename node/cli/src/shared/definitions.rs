//! The parts that `relais secrets`, `relais connections` and `relais channels` have in common.

use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{joined_or, or_dash, relative_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::Definition;
use relais_client::{Client, Request, Response};
use relais_protocol::access::document::{DocumentKind, check_name};
use serde_json::{Map, Value, json};

/// So many users are named in a row of a table.
const USERS_IN_TABLE: usize = 2;

/// Names the first users of a definition, if it has any.
fn users_of(definition: &Definition, most: usize) -> Option<String> {
    let users = &definition.used_by;
    let mut named: Vec<String> = users.iter().take(most).map(|user| format!("{} {}", user.kind, user.name)).collect();
    if users.len() > most {
        named.push(format!("{} more", users.len() - most));
    }
    (!named.is_empty()).then(|| named.join(", "))
}

/// Says what an object lacks, if anything.
pub(crate) fn lacking(lacks: &[String]) -> Option<String> {
    (!lacks.is_empty()).then(|| format!("it is missing {}", lacks.join(", ")))
}

/// Warns of a connection or a channel whose secret is deleted, or open to more queues than it is.
pub(crate) fn print_warnings(definition: &Definition) {
    for warning in &definition.warnings {
        tell!("relais: warning: {}", one_line(&warning.detail));
    }
    if let Some(why) = lacking(&definition.lacks) {
        tell!("relais: warning: {}: {why}; use `relais secrets set`", definition.name);
    }
}

/// Parses the name of a secret, a connection or a channel.
pub(crate) fn name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned()).map_err(str::to_owned)
}

/// Parses `KEY=SECRET`.
pub(crate) fn secret_for(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, secret)) if !key.is_empty() => Ok((key.to_owned(), name(secret)?)),
        _ => Err("use KEY=SECRET, where SECRET is a name from `relais secrets list`".to_owned()),
    }
}

/// Parses `FIELD=VALUE`.
pub(crate) fn setting(text: &str) -> Result<(String, Value), String> {
    let (field, value) =
        text.split_once('=').ok_or("not a valid setting; use FIELD=VALUE, such as path=/srv/export")?;
    let value = match value.starts_with('[') {
        true => serde_json::from_str(value).map_err(|error| format!("not valid JSON: {error}"))?,
        false if ["in_place", "sql"].contains(&field) => {
            value.parse::<bool>().map_err(|_| "must be true or false")?.into()
        }
        false => value.into(),
    };
    Ok((field.to_owned(), value))
}

/// Prints all definitions of a kind.
pub(crate) async fn list(printer: Printer, client: &Client, kind: DocumentKind) -> Result<(), Failure> {
    let plural = format!("{}s", kind.as_str());
    let response = client.send(&Request::get(format!("/v1/{plural}"))).await?;
    let rows: Vec<Definition> = response.rows(&plural)?;
    match printer.format {
        Format::Json => return printer.json(&response),
        Format::Jsonl => return printer.json_rows(&response, &plural),
        Format::Quiet => return rows.iter().try_for_each(|row| printer.line(&row.name)),
        Format::Table if rows.is_empty() => {
            printer.note(&format!("no {plural}; create one with `relais {plural} set`"));
            return Ok(());
        }
        Format::Table => {}
    }
    let mut table =
        Table::new(printer, &["NAME", "VERSION", "QUEUES", "NODES", "CHANGED", "LAST USED", "BY JOB", "USED BY"]);
    for row in rows {
        let users = users_of(&row, USERS_IN_TABLE);
        print_warnings(&row);
        let nodes: Vec<String> = row.nodes.iter().map(|(key, value)| format!("{key}={value}")).collect();
        table.row([
            row.name,
            row.version.to_string(),
            joined_or(&row.queues, "all"),
            joined_or(&nodes, "all"),
            relative_time(Some(&row.updated_at), response.date),
            relative_time(row.last_used_at.as_deref(), response.date),
            or_dash(row.last_used_by),
            or_dash(users),
        ]);
    }
    table.print()
}

/// Prints the settings of a connection or a channel.
pub(crate) async fn show(printer: Printer, client: &Client, kind: DocumentKind, name: &str) -> Result<(), Failure> {
    let response = client.send(&Request::get(format!("/v1/{}s/{name}", kind.as_str()))).await?;
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(&response),
        Format::Quiet => printer.line(name),
        Format::Table => {
            let mut table = Table::key_values(printer);
            let definition: Definition = response.json()?;
            let mut fields: Map<String, Value> = response.json()?;
            fields.remove("warnings");
            definition.warnings.iter().for_each(|warning| tell!("relais: warning: {}", one_line(&warning.detail)));
            fields.insert("used_by".to_owned(), users_of(&definition, usize::MAX).into());
            fields.insert("lacks".to_owned(), definition.lacks.join(", ").into());

            for (field, value) in fields {
                if ![Value::Null, json!([]), json!({})].contains(&value) {
                    table.field(&field, value.as_str().unwrap_or(&value.to_string()));
                }
            }
            table.print()
        }
    }
}

/// Creates or changes a definition.
pub(crate) async fn set(
    printer: Printer,
    client: &Client,
    kind: DocumentKind,
    name: &str,
    body: &Value,
) -> Result<(), Failure> {
    let response = client.send(&Request::put(format!("/v1/{}s/{name}", kind.as_str()), body.to_string())).await?;
    print_changed(printer, &response, name)
}

pub(crate) fn print_changed(printer: Printer, response: &Response, name: &str) -> Result<(), Failure> {
    let definition: Definition = response.json()?;
    print_warnings(&definition);

    match printer.format {
        Format::Json | Format::Jsonl => printer.json(response),
        Format::Quiet => printer.line(name),
        Format::Table if definition.queues.is_empty() => {
            printer.line(&format!("{name} is set, version {}", definition.version))
        }
        Format::Table => printer.line(&format!(
            "{name} is set, version {}, restricted to {}",
            definition.version,
            definition.queues.join(", ")
        )),
    }
}

/// Deletes definitions, and names the users that are left without them.
pub(crate) async fn delete(
    printer: Printer,
    client: &Client,
    kind: DocumentKind,
    names: &[String],
) -> Result<(), Failure> {
    let plural = format!("{}s", kind.as_str());
    let stored: Vec<Definition> = client.send(&Request::get(format!("/v1/{plural}"))).await?.rows(&plural)?;

    for name in names {
        client.send(&Request::delete(format!("/v1/{plural}/{name}"))).await?;
        if let Some(users) = stored.iter().find(|one| one.name == *name).and_then(|one| users_of(one, usize::MAX)) {
            tell!(
                "relais: warning: {name} is still used by {users}; remove those references, or recreate it with `relais \
                {plural} set {name}`"
            );
        }
        match printer.format {
            Format::Json | Format::Jsonl => {}
            Format::Quiet => printer.line(name)?,
            Format::Table if kind == DocumentKind::Channel => printer.line(&format!("deleted {name}"))?,
            Format::Table => printer.line(&format!("deleted {name}; jobs that need it will fail"))?,
        }
    }
    Ok(())
}
