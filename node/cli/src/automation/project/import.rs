//! `relais import crontab`: prints the lines of a crontab as schedules for `relais apply`.
//!
//! What cron takes from its machine is written out: the time zone, the user, the home folder, the umask and the node.

mod names;
mod passwords;

use super::crontab::{self, Entry};
use super::writer;
use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::shell::quoted;
use crate::work::submit::input::yaml;
use names::Names;
use nix::unistd::{User, getuid};
use relais_client::Request;
use relais_client::types::{Node, Schedule};
use relais_host::config::NodeName;
use relais_spec::job::unexpanded::is_placeholder;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

const SYSTEM_FILE: &str = "/etc/crontab";
/// Cron gets variables from these files through PAM.
const SYSTEM_VARIABLES: [&str; 2] = ["/etc/environment", "/etc/default/locale"];
/// Cron never makes up for the time that its machine was off. A minute still covers a failover or a short network outage.
const START_DEADLINE: &str = "1m";
const PASSWORD_ADVICE: &str = "store it with `relais secrets set NAME`, pass it in `env` as `{secret: NAME}`, and remove \
    the password before you share this output";

/// Convert another scheduler's jobs to YAML for `relais apply`, without changing anything
#[derive(clap::Args)]
#[command(after_help = "Example:\n  relais import crontab > cron.yaml")]
pub(crate) struct Import {
    #[command(subcommand)]
    source: Source,
}

#[derive(clap::Subcommand)]
enum Source {
    /// Convert a crontab's entries to schedules and print them as YAML
    #[command(
        after_help = "Examples:\n  relais import crontab > cron.yaml\n  relais import crontab /etc/cron.d/backup --system"
    )]
    Crontab(Crontab),
}

#[derive(clap::Args)]
struct Crontab {
    /// The crontab file, or - for standard input [default: your own crontab, or /etc/crontab with --system]
    file: Option<PathBuf>,
    /// Expect a user name before each command, as in /etc/crontab and /etc/cron.d
    #[arg(long)]
    system: bool,
    /// The node to run the commands on [default: the node on this machine]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    options: ClientOptions,
}

impl Import {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let Source::Crontab(crontab) = self.source;
        let (origin, bytes) = crontab.read()?;
        let text =
            relais_protocol::text::decode(&bytes).map_err(|error| Failure::Usage(format!("{origin}: {error}")))?;
        let (node, schedules) = futures::join!(crontab.node(), crontab.schedules());
        let machine = ThisMachine { node, schedules: schedules.unwrap_or_default(), origin: &origin };
        let documents = convert(&text, crontab.system, &machine);
        let documents = documents.map_err(|(line, why)| Failure::Usage(format!("{origin}:{line}: {why}")))?;
        if documents.is_empty() {
            return Err(Failure::Usage(format!("{origin} contains no commands")));
        }
        crontab.options.printer().bytes(documents.join("---\n").as_bytes()).map(|()| 0)
    }
}

/// The facts that cron takes from its machine.
pub trait Machine {
    /// Returns the name of its node.
    fn node(&self) -> &str;
    /// Returns the name of its time zone, if that has one.
    fn time_zone(&self) -> Option<String>;
    /// Returns the name and the home folder of a user, or else those of the current user.
    fn user(&self, name: Option<&str>) -> Option<(String, String)>;
    /// Returns the variables that all commands get.
    fn variables(&self) -> Vec<(String, String)>;
    /// Returns the schedules that its cluster already has.
    fn schedules(&self) -> &[Schedule] {
        &[]
    }
    /// Tells the person at this machine about a line.
    fn warn(&self, line: usize, what: &str);
}

struct ThisMachine<'a> {
    schedules: Vec<Schedule>,
    node: String,
    /// The name of the crontab.
    origin: &'a str,
}

impl Machine for ThisMachine<'_> {
    fn node(&self) -> &str {
        &self.node
    }

    fn time_zone(&self) -> Option<String> {
        jiff::tz::TimeZone::system().iana_name().map(str::to_owned)
    }

    fn user(&self, name: Option<&str>) -> Option<(String, String)> {
        let user = name.map_or_else(|| User::from_uid(getuid()), User::from_name).ok()??;
        Some((user.name, user.dir.to_string_lossy().into_owned()))
    }

    fn variables(&self) -> Vec<(String, String)> {
        let texts: Vec<String> =
            SYSTEM_VARIABLES.into_iter().filter_map(|path| std::fs::read_to_string(path).ok()).collect();
        let lines = texts.iter().flat_map(|text| text.lines()).filter(|line| !line.starts_with('#'));
        lines.filter_map(crontab::variable).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn schedules(&self) -> &[Schedule] {
        &self.schedules
    }

    fn warn(&self, line: usize, what: &str) {
        tell!("{}:{line}: warning: {what}", self.origin);
    }
}

/// Returns a YAML document for each line of a crontab that has a command. With `has_users`, each line names its user.
///
/// # Errors
/// The number of a wrong line, and what is wrong.
pub fn convert(text: &str, has_users: bool, machine: &impl Machine) -> Result<Vec<String>, (usize, String)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut names = Names::new(machine.node(), machine.schedules());
    let mut lines_done = 0;
    let mut documents = Vec::new();
    let mut mail_addresses = std::collections::HashSet::new();

    let entries = crontab::read(text, has_users)?;
    warn_of_passwords(&lines, machine);
    for entry in entries {
        let mut document = comments_in(&lines[lines_done..entry.line]) + &comment(lines[entry.line - 1]);
        lines_done = entry.line;

        let mut warn = |what: &str| {
            machine.warn(entry.line, what);
            document += &comment(what);
        };
        let Some(cron) = &entry.cron else {
            warn(
                "not imported, because `@reboot` isn't supported; run the command as a service (`relais services set`), \
                 or leave it in cron",
            );
            documents.push(document);
            continue;
        };
        if let Some(address) = entry.variables.get("MAILTO").filter(|address| !address.is_empty())
            && mail_addresses.insert(address.clone())
        {
            warn(&format!(
                "cron emails the output to {address}; to be notified of failures, add a channel and run `relais cluster set \
                 alert_to=CHANNEL`"
            ));
        }

        let wrong = |why: String| (entry.line, why);
        let zone = json!(time_zone(&entry, machine));
        let job = job(&entry, machine).map_err(wrong)?;
        let name = json!(names.add(&entry, &job["payload"]));
        let json = format!(
            r#"{{"schedule":{name},"cron":{},"time_zone":{zone},"start_deadline":"{START_DEADLINE}","job":{job}}}"#,
            json!(cron)
        );
        documents.push(document + &writer::write(&yaml::read(&json).map_err(wrong)?[0]));
    }

    if let Some(last) = documents.last_mut() {
        *last += &comments_in(&lines[lines_done..]);
    }
    for (line, what) in names.warnings() {
        machine.warn(line, &what);
    }
    Ok(documents)
}

/// The warnings don't repeat the password, since they may end up in a log.
fn warn_of_passwords(lines: &[&str], machine: &impl Machine) {
    for (number, line) in (1..).zip(lines) {
        if passwords::is_in_line(line) {
            machine.warn(number, &format!("this line appears to contain a password; {PASSWORD_ADVICE}"));
        }
    }
    for (name, value) in machine.variables() {
        if passwords::is_in_setting(&name, &value) {
            machine.warn(
                1,
                &format!("the variable {name} on this machine appears to contain a password; {PASSWORD_ADVICE}"),
            );
        }
    }
}

/// Returns the comments among some lines of a crontab, as YAML comments.
fn comments_in(lines: &[&str]) -> String {
    lines.iter().filter_map(|line| line.trim_start().strip_prefix('#')).map(comment).collect()
}

/// Returns a line with a YAML comment. A comment has no escapes, so it loses the characters that YAML forbids.
fn comment(text: &str) -> String {
    format!("# {}\n", one_line(text).replace(['\u{feff}', '\u{fffe}', '\u{ffff}'], ""))
}

impl Crontab {
    /// Returns the name of the crontab, and its content.
    fn read(&self) -> Result<(String, Vec<u8>), Failure> {
        let (origin, read) = match self.file.as_deref().or(self.system.then_some(Path::new(SYSTEM_FILE))) {
            Some(path) if path == Path::new("-") => {
                let mut bytes = Vec::new();
                ("standard input".to_owned(), std::io::stdin().read_to_end(&mut bytes).map(|_| bytes))
            }
            Some(path) => (path.display().to_string(), std::fs::read(path)),
            None => {
                let listed = std::process::Command::new("crontab").arg("-l").output().and_then(|output| {
                    match output.status.success() {
                        true => Ok(output.stdout),
                        false => Err(std::io::Error::other(String::from_utf8_lossy(&output.stderr))),
                    }
                });
                ("crontab -l".to_owned(), listed)
            }
        };
        let bytes =
            read.map_err(|error| Failure::Usage(format!("can't read {origin}: {error}; specify a crontab file")))?;
        Ok((origin, bytes))
    }

    /// The import also works without a cluster.
    async fn schedules(&self) -> Option<Vec<Schedule>> {
        self.options.client().ok()?.send(&Request::get("/v1/schedules")).await.ok()?.rows("schedules").ok()
    }

    /// Returns the node that the cluster has on this machine. Without an answer, that is the name which a new one would get.
    async fn node(&self) -> String {
        let own = async {
            let response = self.options.client().ok()?.send(&Request::get("/v1/nodes")).await.ok()?;
            let mut nodes = response.rows::<Node>("nodes").ok()?.into_iter();
            nodes
                .find(|node| node.machine == relais_host::metrics::machine_id() && node.role != "witness")
                .map(|node| node.name)
        };
        let by_host = || NodeName::from_host_name(&hostname::get().unwrap_or_default().to_string_lossy()).to_string();
        if let Some(node) = &self.node { node.clone() } else { own.await.unwrap_or_else(by_host) }
    }
}

fn time_zone(entry: &Entry, machine: &impl Machine) -> String {
    let zone = entry.variables.get("CRON_TZ").cloned().or_else(|| machine.time_zone());
    zone.unwrap_or_else(|| {
        machine.warn(entry.line, "can't determine this machine's time zone, so this entry will use UTC");
        "UTC".to_owned()
    })
}

fn is_shell_name(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') && !name.starts_with(|c: char| c.is_ascii_digit())
}

fn job(entry: &Entry, machine: &impl Machine) -> Result<serde_json::Value, String> {
    let user = machine.user(entry.user.as_deref());
    let (user, home) =
        user.ok_or_else(|| format!("this machine has no user `{}`", entry.user.as_deref().unwrap_or("with your id")))?;
    // Without `LANG`, the job would get that of its node. `C` is the locale of a process that has none.
    let defaults = [("SHELL", "/bin/sh"), ("PATH", "/usr/bin:/bin"), ("LANG", "C")];
    let mut env = BTreeMap::from(defaults.map(|(name, value)| (name.to_owned(), value.to_owned())));
    env.insert("HOME".to_owned(), home);
    env.extend(machine.variables());
    env.extend(entry.variables.clone());
    env.insert("LOGNAME".to_owned(), user.clone());
    let (shell, cwd) = (env["SHELL"].clone(), env["HOME"].clone());

    // Cron doesn't expand `$HOME` in a variable. `apply` rejects such a value in `env`, so the script sets it.
    let literals = env.extract_if(.., |name, value| is_placeholder(value) && is_shell_name(name));
    let exports: String = literals.map(|(name, value)| format!("export {name}={}; ", quoted(&value))).collect();
    let script = exports + &entry.command;

    let mut payload = json!({"command": [shell, "-c", script], "cwd": cwd, "env": env, "user": user,
        "umask": "022", "background": "keep"});
    if !entry.input.is_empty() {
        payload["stdin"] = entry.input.as_str().into();
    }
    // Cron starts each line however busy the machine is, ignores the network, and never repeats a run.
    Ok(json!({"kind": "exec", "payload": payload, "requires": {"labels": {"node": machine.node()}, "slots": 0},
        "on_disconnect": "continue", "retry": {"on_lost": "fail"}}))
}
