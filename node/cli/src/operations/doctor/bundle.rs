//! `relais doctor --bundle`: one file with what somebody needs to help with a cluster. It has no jobs, secrets or tokens.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use relais_client::Request;
use serde_json::{Map, Value, json};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The parts that the API has.
const PARTS: [(&str, &str); 6] = [
    ("cluster", "/v1/cluster"),
    ("nodes", "/v1/nodes"),
    ("queues", "/v1/queues"),
    ("failovers", "/v1/cluster/failovers"),
    ("settings", "/v1/cluster/settings"),
    ("metrics", "/metrics"),
];
/// Settings whose values can have a password.
const PRIVATE_SETTINGS: [&str; 2] = ["heartbeat_url", "takeover"];
const LEFT_OUT: &str = "(left out)";

/// Writes the bundle to a new file that only this user can read. A part that can't be read has its error instead.
pub(super) async fn write(file: &Path, findings: Vec<Value>, options: &ClientOptions) -> Result<(), Failure> {
    let client = ClientOptions { retry_for: std::time::Duration::ZERO, ..options.clone() }.client()?;
    let mut bundle = Map::new();
    for (name, path) in PARTS {
        let part = match client.send(&Request::get(path)).await {
            Ok(response) => response.json().unwrap_or_else(|_| lines(&response.body)),
            Err(error) => json!({ "error": Failure::from(error).to_string() }),
        };
        bundle.insert(name.to_owned(), part);
    }
    for name in PRIVATE_SETTINGS {
        let value = bundle.get_mut("settings").and_then(|settings| settings.get_mut(name));
        if let Some(value) = value.filter(|value| value.as_str().is_some_and(|text| text.contains(':'))) {
            *value = LEFT_OUT.into();
        }
    }
    let own = [("version", env!("CARGO_PKG_VERSION").into()), ("findings", findings.into()), ("log", log().await)];
    bundle.extend(own.map(|(name, part)| (name.to_owned(), part)));
    let created = std::fs::File::options().write(true).create_new(true).mode(0o600).open(file);
    created.and_then(|mut out| writeln!(out, "{:#}", Value::Object(bundle))).map_err(|error| {
        Failure::Local(format!("can't create {}: {error}; --bundle requires the name of a new file", file.display()))
    })
}

/// Returns the last lines of the node on this machine, if systemd runs it.
async fn log() -> Value {
    let mut command = tokio::process::Command::new("journalctl");
    match command.args(["--unit=relais", "--lines=2000", "--output=cat", "--quiet"]).output().await {
        Ok(output) if !output.stdout.is_empty() => lines(&output.stdout),
        _ => {
            tell!(
                "relais: the bundle doesn't include a log, because `journalctl -u relais` returned nothing; attach the \
                 node's log manually"
            );
            Value::Null
        }
    }
}

/// Splits a text into lines, without tokens and without the private parts of URLs.
fn lines(text: &[u8]) -> Value {
    let word = |word: &str| match word.split_once("://") {
        _ if word.contains("rl1.") || word.contains("rlt_") => LEFT_OUT.to_owned(),
        Some((scheme, rest)) => {
            let host = rest.split(['/', '?']).next().and_then(|authority| authority.rsplit('@').next());
            format!("{scheme}://{}", host.unwrap_or_default())
        }
        None => word.to_owned(),
    };
    let line = |line: &str| line.split(' ').map(word).collect::<Vec<_>>().join(" ");
    String::from_utf8_lossy(text).lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_the_log_have_no_tokens_and_no_passwords() {
        let log = b"relais start --token rl1.abc\nfailed url=https://me:pw@hooks.example/T0/key?x=1 again";
        assert_eq!(lines(log), json!(["relais start --token (left out)", "failed url=https://hooks.example again"]));
    }
}
