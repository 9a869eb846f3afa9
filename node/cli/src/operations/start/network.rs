//! Carries a node's proxy and certificate settings over into its systemd unit.
//!
//! Every user can read a unit file, so variables that contain a password go into a private file that the unit refers to.

use crate::operations::config::environment;
use crate::shared::contexts;
use crate::shared::failure::Failure;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The variables that tell a node how to reach other machines. Lowercase spellings count too.
const VARIABLES: [&str; 6] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"];
const OWNER_ONLY: u32 = 0o600;

/// The network settings of this process, split by whether they may appear in a unit.
pub(super) struct NetworkSettings {
    pub(super) public: Vec<(String, String)>,
    /// The file that contains the remaining variables, if there are any.
    pub(super) private_file: Option<PathBuf>,
}

/// Collects the settings, and writes the private file if one is needed.
pub(super) fn carry_over(node_name: &str) -> Result<NetworkSettings, Failure> {
    let variables = environment().filter(|(name, _)| VARIABLES.contains(&name.to_ascii_uppercase().as_str()));
    // In a proxy URL, the credentials end with an `@`.
    let (private, public): (Vec<_>, Vec<_>) =
        variables.partition(|(name, value)| name.to_ascii_uppercase().ends_with("_PROXY") && value.contains('@'));
    if private.is_empty() {
        return Ok(NetworkSettings { public, private_file: None });
    }

    let path = contexts::config_dir()?.join(format!("proxy-{node_name}.env"));
    write_private(&path, &private).map_err(|error| {
        Failure::Local(format!(
            "can't save the proxy password to {}: {error}; set XDG_CONFIG_HOME to a writable directory",
            path.display()
        ))
    })?;
    tell!("relais: saved the proxy password to {}, which only you can read; the unit needs that file", path.display());
    Ok(NetworkSettings { public, private_file: Some(path) })
}

fn write_private(path: &Path, variables: &[(String, String)]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(OWNER_ONLY).open(path)?;
    // The mode above doesn't apply to a file that already exists.
    file.set_permissions(Permissions::from_mode(OWNER_ONLY))?;
    for (name, value) in variables {
        writeln!(file, "{name}=\"{}\"", escaped(value))?;
    }
    file.sync_all()
}

/// Escapes the characters that are special between double quotes in an `EnvironmentFile`.
fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$").replace('`', r"\`")
}
