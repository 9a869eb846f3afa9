//! `relais config`: shows the settings that a node would start with, and the origin of each.

use crate::shared::failure::Failure;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_host::config::{EffectiveSetting, StartConfig};
use serde_json::json;
use std::path::PathBuf;

/// Show the settings that `relais start` would use here
#[derive(clap::Args)]
#[command(after_help = "\
Environment variables override the config file, which overrides the defaults. Flags of `relais
start` would override all of them. Unknown keys and invalid values are errors, as they are for
`relais start`.

Examples:
  relais config show --origin
  relais config show --config /etc/relais.toml -o json")]
pub(crate) struct Config {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show all settings
    #[command(after_help = "Example:\n  relais config show --origin --config /etc/relais.toml")]
    Show {
        /// Show where each setting comes from: a line in the file, an environment variable, or the default
        #[arg(long)]
        origin: bool,
        /// Read settings from this TOML file
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
        output: Format,
    },
}

impl Config {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        let Command::Show { origin, config, output } = self.command;
        let host = hostname::get().unwrap_or_default();
        let rows = StartConfig::effective_settings(config.as_deref(), environment(), &host.to_string_lossy())
            .map_err(|error| Failure::Usage(error.to_string()))?;
        print(Printer::new(output), &rows, origin)?;
        Ok(0)
    }
}

/// Returns the environment variables that are valid UTF-8. All settings are.
pub(crate) fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
}

fn print(printer: Printer, rows: &[EffectiveSetting], origin: bool) -> Result<(), Failure> {
    let to_json = |row: &EffectiveSetting| json!({ "setting": row.setting, "value": row.value, "origin": row.origin });
    match printer.format {
        Format::Json => printer.line(&json!({ "settings": rows.iter().map(to_json).collect::<Vec<_>>() }).to_string()),
        Format::Jsonl => rows.iter().try_for_each(|row| printer.line(&to_json(row).to_string())),
        Format::Quiet => rows.iter().try_for_each(|row| printer.line(&format!("{}={}", row.setting, row.value))),
        Format::Table => {
            let columns = ["SETTING", "VALUE", "ORIGIN"];
            let column_count = if origin { 3 } else { 2 };
            let mut table = Table::new(printer, &columns[..column_count]);
            for row in rows {
                table.row([&row.setting, &row.value, &row.origin].into_iter().take(column_count));
            }
            table.print()
        }
    }
}
