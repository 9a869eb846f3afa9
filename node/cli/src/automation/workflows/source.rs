//! `relais workflows source` and `relais runs source`: print a version of a workflow.

use crate::automation::project::writer;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use crate::work::submit::input::yaml;
use relais_client::{Client, Request};
use serde::Deserialize;
use serde_json::value::RawValue;

/// The definition stays text, which keeps the order of its steps and the spelling of its numbers.
#[derive(Deserialize)]
struct Source {
    version: String,
    definition: Box<RawValue>,
}

pub(super) async fn print(printer: Printer, client: &Client, path: String) -> Result<u8, Failure> {
    let response = client.send(&Request::get(path)).await?;
    let source: Source = response.json()?;
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(&response)?,
        Format::Quiet => printer.line(&source.version)?,
        Format::Table => {
            printer.line(&format!("# version {}", source.version))?;
            for document in yaml::read(source.definition.get()).map_err(Failure::Local)? {
                writer::write(&document).lines().try_for_each(|line| printer.line(line))?;
            }
        }
    }
    Ok(0)
}
