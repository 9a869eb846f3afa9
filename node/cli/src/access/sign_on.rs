//! `relais sign-on`: sets the OpenID Connect provider and the rules, and lists who has signed in.

use crate::access::token::grants;
use crate::shared::args::ClientOptions;
use crate::shared::contexts::read_authority;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::relative_time;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::submit::input::yaml;
use relais_client::{Request, Response, types};
use serde_json::{Map, Value};
use std::path::{Path, PathBuf};
use std::{fs, io};

const PATH: &str = "/v1/sign-on";

/// Configure single sign-on with OpenID Connect, and grant roles to groups
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais sign-on set -f sign-on.yaml
  relais sign-on show
  relais sign-on logins
  relais token revoke ada@example.com      # signs her out everywhere")]
pub(crate) struct SignOn {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Set the identity provider and access rules; every request then requires a login or an API token
    #[command(after_help = "\
The settings file is YAML or JSON:
  issuer: https://id.example.com/realms/main
  client_id: relais
  client_secret: {secret: sign-on}
  redirect_uris: [https://relais.example.com/]
  rules:
    - {group: platform, grants: [{role: admin}]}
    - {group: data, grants: [{role: submit, queues: [etl]}]}

Example:
  relais sign-on set -f sign-on.yaml --provider-ca company.pem")]
    Set {
        /// The settings file, or `-` for standard input
        #[arg(short, long, value_name = "FILE")]
        file: PathBuf,
        /// Trust the private CA certificate in this PEM file when connecting to the provider
        #[arg(long, value_name = "FILE")]
        provider_ca: Option<PathBuf>,
    },
    /// Show the provider and access rules; the JSON output can be passed back to `set`
    #[command(after_help = "Example:\n  relais sign-on show -o json > sign-on.json")]
    Show,
    /// List the active logins
    #[command(after_help = "Example:\n  relais sign-on logins")]
    Logins,
    /// Turn off single sign-on and sign everyone out; requests still require an API token
    #[command(after_help = "Example:\n  relais sign-on delete")]
    Delete,
}

impl SignOn {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        match self.command {
            Command::Set { file, provider_ca } => {
                let unusable = |why: String| Failure::Usage(format!("{}: {why}; nothing was changed", file.display()));
                let mut settings = read_settings(&file).map_err(unusable)?;
                if let Some(file) = provider_ca {
                    settings.insert("ca".to_owned(), read_authority(&file)?.pem().into());
                }
                show(printer, &client.send(&Request::put(PATH, Value::from(settings).to_string())).await?)?;
            }
            Command::Show => show(printer, &client.send(&Request::get(PATH)).await?)?,
            Command::Logins => {
                let response = client.send(&Request::get("/v1/logins")).await?;
                let id = |login: &types::Login| login.id.clone();
                printer.list(&response, "logins", id, |rows| print_logins(printer, &response, rows))?;
            }
            Command::Delete => {
                let response = client.send(&Request::delete(PATH)).await?;
                printer.changed(&response, "sign-on", "sign-on is off; every request requires an API token")?;
            }
        }
        Ok(0)
    }
}

fn read_settings(file: &Path) -> Result<Map<String, Value>, String> {
    let text = if file == Path::new("-") { io::read_to_string(io::stdin()) } else { fs::read_to_string(file) };
    let documents = yaml::read(&text.map_err(|error| error.to_string())?)?;
    let expected = || "the file must contain a single map with `issuer`, `client_id` and `rules`".to_owned();
    let [document] = &documents[..] else { return Err(expected()) };

    // The output of `show` has the settings beside its warnings.
    let settings = document.get("settings").unwrap_or(document);
    serde_json::from_str(&settings.to_json(None)?).map_err(|_| expected())
}

fn show(printer: Printer, response: &Response) -> Result<(), Failure> {
    let types::SignOn { settings, warnings } = response.json()?;
    for warning in &warnings {
        tell!("relais: warning: {}", one_line(warning));
    }
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(response),
        Format::Quiet => return printer.line(&settings.issuer),
        Format::Table => {}
    }

    let mut table = Table::key_values(printer);
    table.field("issuer", &settings.issuer);
    table.field("client id", &settings.client_id);
    table.field("web UI", &settings.redirect_uris.join(", "));
    for rule in &settings.rules {
        let who = match &rule.group {
            Some(group) => format!("group {group}"),
            None => rule.person.clone().unwrap_or_default(),
        };
        table.field("rule", &format!("{who} gets {}", grants_text(&rule.grants)));
    }
    table.print()
}

fn print_logins(printer: Printer, response: &Response, logins: &[types::Login]) -> Result<(), Failure> {
    if logins.is_empty() {
        printer.note("nobody is signed in");
        return Ok(());
    }

    let mut table = Table::new(printer, &["ID", "PERSON", "CREATED", "EXPIRES", "GRANTS"]);
    for login in logins {
        table.row([
            login.id.as_str(),
            &login.name,
            &relative_time(Some(&login.created_at), response.date),
            &relative_time(login.expires_at.as_deref(), response.date),
            &grants_text(&login.grants),
        ]);
    }
    table.print()
}

pub(crate) fn grants_text(all: &[types::GrantSpec]) -> String {
    all.iter().map(grants::text).collect::<Vec<_>>().join(" ")
}
