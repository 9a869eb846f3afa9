//! `relais whoami`: shows whom the cluster takes the user for.

use crate::access::sign_on::grants_text;
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Format;
use crate::shared::output::humanize::relative_time;
use crate::shared::output::table::Table;
use relais_client::{Request, types};

/// Show your name, groups and grants
#[derive(clap::Args)]
#[command(after_help = "Example:\n  relais whoami -o json")]
pub(crate) struct Whoami {
    #[command(flatten)]
    options: ClientOptions,
}

impl Whoami {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let response = self.options.client()?.send(&Request::get("/v1/me")).await?;
        let me: types::Me = response.json()?;

        match printer.format {
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Quiet => printer.line(me.name.as_deref().unwrap_or_default())?,
            Format::Table => {
                let mut table = Table::key_values(printer);
                let kind = if me.is_person { "person" } else { "API token" };
                table.field(kind, me.name.as_deref().unwrap_or("none; the cluster doesn't require a token"));
                table.field("groups", &me.groups.join(", "));
                table.field("grants", &grants_text(&me.grants));
                if me.expires_at.is_some() {
                    table.field("expires", &relative_time(me.expires_at.as_deref(), response.date));
                }
                table.print()?;
            }
        }
        Ok(0)
    }
}
