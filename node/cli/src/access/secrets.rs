//! `relais secrets`: stores passwords and keys for jobs.

use crate::shared::args::{ClientOptions, label};
use crate::shared::definitions;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use relais_client::Request;
use relais_protocol::access::document::DocumentKind::Secret;
use relais_protocol::access::secret::VALUE_BYTES_MAX;
use relais_worker::mask::VALUE_BYTES_MIN;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Store passwords and keys for jobs
#[derive(clap::Args)]
#[command(after_help = "\
No command ever shows a secret's value.

Examples:
  relais secrets set db-password
  relais submit --secret PGPASSWORD=db-password -- psql -c 'select 1'
  relais secrets list")]
pub(crate) struct Secrets {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the secrets, with their restrictions and the last job that used each secret
    #[command(after_help = "Example:\n  relais secrets list")]
    List,
    /// Create or update a secret, reading its value from a prompt, standard input or a file
    #[command(after_help = "\
The trailing newline is removed from single-line values.

Examples:
  relais secrets set db-password --queue 'etl-*'
  relais secrets set deploy-key --from-file id_ed25519 --node zone=dmz")]
    Set(Set),
    /// Change which queues may use a secret, without changing its value
    #[command(after_help = "Example:\n  relais secrets limit db-password --queue 'etl-*'")]
    Limit {
        /// The name of the secret
        #[arg(value_parser = definitions::name)]
        name: String,
        /// Restrict the secret to jobs in this queue, or in queues that match a pattern such as `etl-*`. Can be repeated
        #[arg(long, required = true)]
        queue: Vec<String>,
    },
    /// Delete secrets
    #[command(after_help = "Example:\n  relais secrets delete db-password")]
    Delete {
        /// The names of the secrets
        #[arg(required = true, value_name = "NAME", value_parser = definitions::name)]
        names: Vec<String>,
    },
    /// Re-encrypt all secrets with a new cluster key
    #[command(after_help = "Example:\n  relais secrets rotate-key")]
    RotateKey,
}

#[derive(clap::Args)]
struct Set {
    /// The name of the secret: letters, digits, and . _ -
    #[arg(value_parser = definitions::name)]
    name: String,
    /// Catches a secret value passed as an argument by mistake
    #[arg(hide = true)]
    value: Option<String>,
    /// Read the value from this file
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Restrict the secret to jobs in this queue, or in queues that match a pattern such as `etl-*`. Can be repeated
    /// [default: unchanged, or all queues for a new secret]
    #[arg(long)]
    queue: Vec<String>,
    /// Restrict the secret to nodes with this label. Can be repeated [default: unchanged, or all nodes for a new secret]
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    node: Vec<(String, String)>,
    /// Remove the secret's existing queue and node restrictions
    #[arg(long)]
    reset_scope: bool,
}

impl Secrets {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        match self.command.unwrap_or(Command::List) {
            Command::List => definitions::list(printer, &client, Secret).await?,
            Command::Set(set) => definitions::set(printer, &client, Secret, &set.name, &set.body(printer)?).await?,
            Command::Limit { name, queue } => {
                let request = Request::patch(format!("/v1/secrets/{name}"), json!({"queues": queue}).to_string());
                definitions::print_changed(printer, &client.send(&request).await?, &name)?;
            }
            Command::Delete { names } => definitions::delete(printer, &client, Secret, &names).await?,
            Command::RotateKey => {
                let response = client.send(&Request::post("/v1/secrets:rotate-key", "{}")).await?;
                match printer.format {
                    Format::Json | Format::Jsonl => printer.json(&response)?,
                    Format::Quiet => {}
                    Format::Table => printer.line(&format!(
                        "rotated the key; secrets re-encrypted: {}",
                        response.json::<Value>()?["secrets"]
                    ))?,
                }
            }
        }
        Ok(0)
    }
}

impl Set {
    fn body(&self, printer: Printer) -> Result<Value, Failure> {
        if self.value.is_some() {
            let text = "the value can't be passed as an argument, because it would be visible to other users and saved in your \
                shell history; omit it to be prompted, pipe it in, or use --from-file";
            return Err(Failure::Usage(text.to_owned()));
        }
        let value = match self.from_file.as_deref().filter(|file| *file != Path::new("-")) {
            Some(file) => File::open(file).and_then(read_value).map_err(|error| format!("{}: {error}", file.display())),
            None if printer.can_ask() => {
                read_value(printer.ask_secret(&format!("Value of {}:", self.name))?.as_bytes())
                    .map_err(|error| error.to_string())
            }
            None => read_value(io::stdin()).map_err(|error| error.to_string()),
        };
        let value = value.map_err(|why| Failure::Usage(format!("can't read the value: {why}")))?;
        if (1..VALUE_BYTES_MIN).contains(&value.trim().len()) {
            tell!("relais: warning: values shorter than {VALUE_BYTES_MIN} bytes are not masked in job output");
        }
        let mut body = json!({ "value": value });
        if self.reset_scope || !self.queue.is_empty() {
            body["queues"] = json!(self.queue);
        }
        if self.reset_scope || !self.node.is_empty() {
            body["nodes"] = self.node.iter().cloned().collect();
        }
        Ok(body)
    }
}

/// Reads text in any Unicode encoding. A single line loses its end; a key of several lines needs it.
fn read_value(from: impl Read) -> io::Result<String> {
    let (mut bytes, limit) = (Vec::new(), 4 * VALUE_BYTES_MAX + 8);
    if from.take(limit as u64).read_to_end(&mut bytes)? == limit {
        return Err(io::Error::other(
            "it is larger than 64 KiB; store the data elsewhere, and keep only the key needed to access it in the secret",
        ));
    }
    // The error of the decoder may quote the text.
    let not_text = |_| io::Error::other("it is not Unicode text; save it as UTF-8, or encode binary data as base64");
    let text = relais_protocol::text::decode(&bytes).map_err(not_text)?;
    let line = text.trim_end_matches(['\r', '\n']);
    Ok(if line.contains('\n') { &text } else { line }.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_same_however_it_was_saved() {
        let utf16: Vec<u8> = "\u{feff}pä ss \r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in ["pä ss ".as_bytes(), "pä ss \n".as_bytes(), "\u{feff}pä ss \r\n".as_bytes(), &utf16] {
            assert_eq!(read_value(bytes).unwrap(), "pä ss ");
        }
        assert_eq!(read_value(&b"BEGIN\nEND\n"[..]).unwrap(), "BEGIN\nEND\n");
        assert!(read_value(&b"p\xe4 ss"[..]).unwrap_err().to_string().contains("UTF-8"));
    }
}
