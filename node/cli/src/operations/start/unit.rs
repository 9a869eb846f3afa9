//! `relais start --print-unit`: the unit of the Debian package, changed to run this program, here, with the given
//! settings.

use std::fmt::Write;
use std::path::Path;

/// The unit of the Debian package.
const PACKAGED: &str = include_str!("../../../../../deploy/systemd/relais.service");
/// Time for a node to stop, in addition to the time for its jobs.
const STOP_SECONDS: u64 = 60;

/// The differences from the packaged unit.
pub(super) struct Place<'a> {
    /// The name or the number of the user that runs the node.
    pub(super) user: String,
    /// The folder to which relative paths in `arguments` refer.
    pub(super) folder: &'a Path,
    pub(super) program: &'a Path,
    pub(super) arguments: Vec<String>,
    pub(super) variables: Vec<(String, String)>,
    /// A file with further variables that must not appear in the unit.
    pub(super) environment_file: Option<&'a Path>,
    pub(super) stop_timeout_ms: u64,
}

/// Returns the text of the unit.
pub(super) fn unit(place: &Place<'_>) -> String {
    let mut unit = String::new();
    for line in PACKAGED.lines().skip_while(|line| !line.starts_with('[')) {
        let changed = match line.split_once('=').map_or("", |(key, _)| key) {
            "User" => format!("User={}", place.user),
            "StateDirectory" | "StateDirectoryMode" => continue,
            "WorkingDirectory" => format!("WorkingDirectory={}", escaped(&place.folder.to_string_lossy())),
            "ExecStart" => command(place),
            "TimeoutStopSec" => format!("TimeoutStopSec={}", place.stop_timeout_ms.div_ceil(1_000) + STOP_SECONDS),
            _ => line.to_owned(),
        };
        unit += &changed;
        unit.push('\n');
    }
    unit
}

fn command(place: &Place<'_>) -> String {
    let mut lines = String::new();
    for (name, value) in &place.variables {
        // Writing to a string can't fail.
        let _ = writeln!(lines, "Environment={}", quoted(&format!("{name}={value}")));
    }
    if let Some(file) = place.environment_file {
        let _ = writeln!(lines, "EnvironmentFile={}", escaped(&file.to_string_lossy()));
    }
    lines += "ExecStart=";
    lines += &quoted(&place.program.to_string_lossy());
    for argument in &place.arguments {
        lines.push(' ');
        lines += &quoted(argument).replace('$', "$$");
    }
    lines
}

/// Quotes a word as systemd reads it, if necessary.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "%$_-./:=,+@".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return escaped(word);
    }
    let word = word.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    format!("\"{}\"", escaped(&word))
}

/// Escapes the character that begins a specifier.
fn escaped(text: &str) -> String {
    text.replace('%', "%%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_runs_the_same_command_in_the_same_place() {
        let unit = unit(&Place {
            user: "ops".to_owned(),
            folder: Path::new("/srv/my jobs"),
            program: Path::new("/opt/relais 5/relais"),
            arguments: ["start", "--label", "price=5$ 100%", "--name", "n1", ""].map(str::to_owned).into(),
            variables: vec![("RELAIS_LABELS".to_owned(), "a=\"b\"".to_owned())],
            environment_file: Some(Path::new("/home/ops/100%.env")),
            stop_timeout_ms: 600_001,
        });
        for line in [
            "User=ops",
            "WorkingDirectory=/srv/my jobs",
            r#"Environment="RELAIS_LABELS=a=\"b\"""#,
            r#"ExecStart="/opt/relais 5/relais" start --label "price=5$$ 100%%" --name n1 """#,
            "EnvironmentFile=/home/ops/100%%.env",
            "TimeoutStopSec=661",
            "Type=notify",
            "Delegate=yes",
        ] {
            assert!(unit.lines().any(|found| found == line), "`{line}` is not in:\n{unit}");
        }
        assert!(!unit.contains("/var/lib/relais") && !unit.contains("/etc/relais"), "{unit}");
        assert!(unit.starts_with("[Unit]\n"), "{unit}");
    }
}
