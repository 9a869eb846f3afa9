//! Brings this program into a container. An image may have another C library or none, so the node's libraries come along.

use relais_protocol::jobs::mount::Mount;
use std::io;
use std::path::Path;
use tokio::process::Command;

/// Where a container has these files.
const FOLDER: &str = "/.relais";

/// This program, as a container runs it.
pub(super) struct OwnProgram {
    pub(super) mounts: Vec<Mount>,
    /// The words that start it.
    pub(super) command: Vec<String>,
}

impl OwnProgram {
    pub(super) async fn find() -> io::Result<Self> {
        let program = std::env::current_exe()?.to_string_lossy().into_owned();
        // After an upgrade of the package, the new file is at this path.
        let program = program.trim_end_matches(" (deleted)");
        let mut own = Self { mounts: vec![mount(program, "relais")], command: Vec::new() };

        // A static program has no loader.
        let maps = tokio::fs::read_to_string("/proc/self/maps").await?;
        if let Some(loader) = loader_in(&maps) {
            let listed = Command::new(loader).args(["--list", program]).output().await?;
            if !listed.status.success() {
                return Err(io::Error::other(String::from_utf8_lossy(&listed.stderr).trim().to_owned()));
            }
            own.mounts.extend(String::from_utf8_lossy(&listed.stdout).lines().filter_map(library));
            own.mounts.push(mount(loader, "loader"));
            own.command = vec![format!("{FOLDER}/loader"), "--library-path".to_owned(), FOLDER.to_owned()];
        }

        own.command.push(format!("{FOLDER}/relais"));
        Ok(own)
    }
}

fn mount(source: &str, name: &str) -> Mount {
    Mount { source: source.into(), target: Path::new(FOLDER).join(name), is_read_only: true }
}

fn loader_in(maps: &str) -> Option<&str> {
    let is_loader = |name: &str| (name.starts_with("ld-") || name.starts_with("ld64.")) && name.contains(".so");
    maps.split_whitespace().find(|word| word.rsplit_once('/').is_some_and(|(_, name)| is_loader(name)))
}

/// Reads a line like `libm.so.6 => /lib/libm.so.6 (0x7f00)`. Only the loader itself has a path for a name.
fn library(line: &str) -> Option<Mount> {
    let (name, rest) = line.trim().split_once(" => ")?;
    let (path, _address) = rest.rsplit_once(" (")?;
    (!name.contains('/') && path.starts_with('/')).then(|| mount(path, name))
}
