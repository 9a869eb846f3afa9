//! The clusters that the user has logged in to, each under a name: address, API token and certificate authority.
//!
//! They are in one file in the user's configuration folder (XDG base directories), which only the user can read.

use crate::shared::failure::Failure;
use relais_client::trust::{Authority, Trust};
use relais_client::url::Address;
use relais_host::data_dir::write_atomically;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

pub(crate) const ADDRESS_VARIABLE: &str = "RELAIS_ADDR";
const CONTEXT_VARIABLE: &str = "RELAIS_CONTEXT";

/// Returns an environment variable that is not empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.trim().is_empty())
}

/// Returns the name in RELAIS_CONTEXT.
///
/// # Errors
/// If RELAIS_ADDR is set, too. Either of them may be the one that was forgotten.
pub(crate) fn name_in_variable() -> Result<Option<String>, Failure> {
    match (variable(CONTEXT_VARIABLE), variable(ADDRESS_VARIABLE)) {
        (Some(name), Some(address)) => Err(Failure::Usage(format!(
            "both {CONTEXT_VARIABLE} (`{name}`) and {ADDRESS_VARIABLE} ({address}) are set; unset one of them, or pass --context"
        ))),
        (name, _) => Ok(name),
    }
}

/// All contexts of the user.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Contexts {
    /// The name of the context that commands use by default.
    pub(crate) in_use: Option<String>,
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// A cluster that the user has logged in to.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Context {
    /// The addresses of its nodes, at least one.
    pub(crate) addr: Vec<String>,
    /// The API token, if the cluster has any.
    pub(crate) token: Option<String>,
    /// The certificate authority (PEM). Without one, those that this machine trusts are meant.
    pub(crate) ca: Option<String>,
}

impl Contexts {
    /// Reads the contexts. Without a file there are none.
    ///
    /// # Errors
    /// If the file can't be read or parsed.
    pub(crate) fn load() -> Result<Self, Failure> {
        let Ok(file) = file() else { return Ok(Self::default()) };
        let unusable = |error: &dyn std::fmt::Display| {
            let file = file.display();
            Failure::Usage(format!("can't read the contexts in {file}: {error}; fix or remove the file"))
        };
        match fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| unusable(&error)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(unusable(&error)),
        }
    }

    /// Writes the contexts.
    ///
    /// # Errors
    /// If the file can't be written.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let file = file()?;
        let folder = file.parent().unwrap_or(&file);
        let written = DirBuilder::new().recursive(true).mode(0o700).create(folder).and_then(|()| {
            let text = serde_json::to_vec_pretty(self)?;
            write_atomically(&file, &text, 0o600)
        });
        written.map_err(|error| Failure::Local(format!("can't write {}: {error}; nothing was stored", file.display())))
    }

    /// Returns the context with this name.
    ///
    /// # Errors
    /// If there is none.
    pub(crate) fn find(&self, name: &str) -> Result<Context, Failure> {
        self.contexts.get(name).cloned().ok_or_else(|| {
            Failure::Usage(format!(
                "there is no context `{name}`; list contexts with `relais context list`, or create it with `relais login \
                 ADDR --context {name}`"
            ))
        })
    }

    /// Returns the given name, or else that of the context in use.
    ///
    /// # Errors
    /// If there is neither.
    pub(crate) fn name_or_in_use(&self, given: Option<String>) -> Result<String, Failure> {
        let none = || Failure::Usage("no context is in use; create one with `relais login HOST:PORT`".to_owned());
        given.or_else(|| variable(CONTEXT_VARIABLE)).or_else(|| self.in_use.clone()).ok_or_else(none)
    }

    /// Returns the name of the context that commands without flags use in this shell.
    pub(crate) fn effective(&self) -> Option<String> {
        if variable(ADDRESS_VARIABLE).is_some() {
            return None;
        }
        variable(CONTEXT_VARIABLE).or_else(|| self.in_use.clone())
    }

    /// Warns if a variable of this shell overrides the stored choice.
    pub(crate) fn warn_if_overridden(&self) {
        let Some(chosen) = &self.in_use else { return };
        let (name, value) = match (variable(ADDRESS_VARIABLE), variable(CONTEXT_VARIABLE)) {
            (Some(address), _) => (ADDRESS_VARIABLE, address),
            (None, Some(other)) if other != *chosen => (CONTEXT_VARIABLE, other),
            _ => return,
        };
        tell!("relais: warning: {name}={value} overrides the context `{chosen}` in this shell; run `unset {name}`");
    }

    /// Names the cluster at these addresses, if the user has several contexts to confuse.
    pub(crate) fn describe(&self, addresses: &[Address]) -> Option<String> {
        if self.contexts.len() < 2 {
            return None;
        }

        let texts: Vec<String> = addresses.iter().map(Address::to_string).collect();
        let matching = self.contexts.iter().filter(|(_, context)| context.addr.iter().any(|one| texts.contains(one)));
        let names: Vec<String> = matching.map(|(name, _)| format!("`{name}`")).collect();
        let place = format!("at {}", texts.join(","));
        Some(if names.is_empty() { place } else { format!("{} {place}", names.join(" and ")) })
    }

    /// Returns the context that commands use by default.
    pub(crate) fn in_use(&self) -> Option<Context> {
        self.contexts.get(self.in_use.as_ref()?).cloned()
    }
}

impl Context {
    /// Returns the addresses of the nodes.
    ///
    /// # Errors
    /// If someone has put an invalid one into the file.
    pub(crate) fn addresses(&self) -> Result<Vec<Address>, Failure> {
        // `relais login` stores every HTTPS address with its scheme.
        let parse = |text: &String| if text.contains("://") { text.parse() } else { format!("http://{text}").parse() };
        let addresses = self.addr.iter().map(parse);
        addresses.collect::<Result<_, String>>().map_err(|error| damaged(&error))
    }

    /// Returns the servers to trust.
    ///
    /// # Errors
    /// If someone has damaged the certificate.
    pub(crate) fn trust(&self) -> Result<Trust, Failure> {
        let authority = self.ca.as_deref().map(Authority::parse).transpose().map_err(|error| damaged(&error))?;
        Ok(authority.map_or(Trust::Machine, Trust::Authority))
    }
}

fn damaged(error: &str) -> Failure {
    Failure::Usage(format!("the context is damaged: {error}; run `relais login` again"))
}

/// Returns the directory for this user's configuration files.
pub(crate) fn config_dir() -> Result<PathBuf, Failure> {
    let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let folder = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")));
    let folder = folder.ok_or_else(|| {
        Failure::Usage("can't find a home directory for the configuration files; set HOME".to_owned())
    })?;
    Ok(folder.join("relais"))
}

fn file() -> Result<PathBuf, Failure> {
    Ok(config_dir()?.join("contexts.json"))
}

/// Reads a PEM file that the user has named.
///
/// # Errors
/// If it can't be read, or contains no valid certificate.
pub(crate) fn read_authority(file: &Path) -> Result<Authority, Failure> {
    let text = fs::read_to_string(file).map_err(|error| error.to_string());
    text.and_then(|text| Authority::parse(&text)).map_err(|error| {
        Failure::Usage(format!(
            "can't use {}: {error}; --ca requires a CA certificate, as printed by `relais cluster ca`",
            file.display()
        ))
    })
}
