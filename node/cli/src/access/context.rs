//! `relais context`: lists, selects and removes the contexts of `relais login`.

use crate::shared::contexts::{Context as Stored, Contexts};
use crate::shared::failure::Failure;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::trust::Authority;
use serde_json::{Value, json};

/// List, select and remove the clusters that you have logged in to
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais login 10.0.0.5:7700 --context prod
  relais context list
  relais context use prod
  relais context delete prod")]
pub(crate) struct Context {
    #[command(subcommand)]
    command: Option<Command>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t, global = true)]
    output: Format,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the contexts, without their tokens
    #[command(after_help = "Example:\n  relais context list -o json")]
    List,
    /// Set the default context, which applies unless --context, RELAIS_CONTEXT or RELAIS_ADDR is set
    #[command(after_help = "Example:\n  relais context use prod")]
    Use {
        /// The context name
        name: String,
    },
    /// Remove contexts and their saved tokens; the tokens aren't revoked
    #[command(after_help = "Example:\n  relais context delete prod")]
    Delete {
        /// The context names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

impl Context {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        let mut contexts = Contexts::load()?;
        match self.command.unwrap_or(Command::List) {
            Command::List => list(Printer::new(self.output), &contexts)?,
            Command::Use { name } => {
                contexts.find(&name)?;
                contexts.in_use = Some(name);
                contexts.save()?;
            }
            Command::Delete { names } => {
                names.iter().try_for_each(|name| contexts.find(name).map(drop))?;
                contexts.contexts.retain(|name, _| !names.contains(name));
                contexts.in_use = contexts.in_use.filter(|name| !names.contains(name));
                contexts.save()?;
            }
        }
        contexts.warn_if_overridden();
        Ok(0)
    }
}

fn list(printer: Printer, contexts: &Contexts) -> Result<(), Failure> {
    let effective = contexts.effective();
    let is_in_use = |name: &String| effective.as_ref() == Some(name);
    let to_json = |(name, context): (&String, &Stored)| {
        json!({ "name": name, "addr": context.addr, "has_token": context.token.is_some(),
            "ca_fingerprints": fingerprints(context), "in_use": is_in_use(name) })
    };
    let mut rows = contexts.contexts.iter();
    match printer.format {
        Format::Json => printer.line(&json!({ "contexts": rows.map(to_json).collect::<Vec<Value>>() }).to_string()),
        Format::Jsonl => rows.try_for_each(|row| printer.line(&to_json(row).to_string())),
        Format::Quiet => rows.try_for_each(|(name, _)| printer.line(name)),
        Format::Table if contexts.contexts.is_empty() => {
            printer.note("no contexts; create one with `relais login ADDR`");
            Ok(())
        }
        Format::Table => {
            let mut table = Table::new(printer, &["", "NAME", "ADDRESS", "TOKEN", "AUTHORITY"]);
            for (name, context) in rows {
                let authority =
                    fingerprints(context).first().map(|text| text.chars().take(11).collect::<String>() + "…");
                table.row([
                    if is_in_use(name) { "*" } else { "" },
                    name,
                    &context.addr.join(","),
                    if context.token.is_some() { "yes" } else { "no" },
                    authority.as_deref().unwrap_or("system CAs"),
                ]);
            }
            table.print()
        }
    }
}

fn fingerprints(context: &Stored) -> Vec<String> {
    let authority = context.ca.as_deref().and_then(|pem| Authority::parse(pem).ok());
    authority.map(|authority| authority.fingerprints()).unwrap_or_default()
}
