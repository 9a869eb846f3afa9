//! Calls podman or docker. The engine runs as the user of the node, and with its environment.

use super::own_program::OwnProgram;
use super::{ContainerSettings, complaint};
use crate::executor::exec::blocking;
use crate::executor::exec::program::search_in_background;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};

/// The time limit of a call that downloads nothing.
const CALL_LIMIT: Duration = Duration::from_secs(60);
/// How much of an engine's messages is kept for an error, in bytes.
const MESSAGES_BYTES_MAX: usize = 4_096;

/// An engine that is installed.
pub(super) struct Engine {
    pub(super) program: PathBuf,
    pub(super) env: Vec<(String, String)>,
    pub(super) settings: ContainerSettings,
    pub(super) init: OwnProgram,
}

/// A call that is killed with its helpers if nobody waits for it any more.
struct Call(Child);

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(pid) = self.0.id() {
            // An error means that it has just ended.
            killpg(Pid::from_raw(pid as i32), Signal::SIGKILL).ok();
        }
    }
}

impl Engine {
    pub(super) async fn find(settings: ContainerSettings) -> Result<Self, String> {
        let path = std::env::var("PATH").unwrap_or_default();
        let here = std::env::current_dir().unwrap_or_default();
        let names = settings.program.as_deref().map_or(vec!["podman", "docker"], |name| vec![name]);
        let mut found = None;
        for name in &names {
            let searching = search_in_background((*name).to_owned(), path.clone(), here.clone());
            let searched = tokio::time::timeout(CALL_LIMIT, searching).await;
            found =
                searched.map_err(|_| format!("timed out searching for {name}; check any network shares in PATH"))?;
            if found.is_some() {
                break;
            }
        }
        let program = found.ok_or_else(|| {
            format!("{} was not found; install it, or pass its path to --container-runtime", names.join(" or "))
        })?;

        let env = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        // An engine would tell the service manager that the container is this service.
        let env = env.filter(|(name, _)| !name.starts_with("RELAIS_") && name != "NOTIFY_SOCKET").collect();

        let init = OwnProgram::find()
            .await
            .map_err(|error| format!("can't find the relais executable or its libraries: {error}"))?;
        Ok(Self { program, env, settings, init })
    }

    pub(super) fn is_podman(&self) -> bool {
        self.program.file_name().is_some_and(|name| name.to_string_lossy().contains("podman"))
    }

    /// Returns the values of an option of the node, written as `--name=value` or as `--name value`.
    pub(super) fn option(&self, name: &str) -> Vec<&str> {
        let words = &self.settings.options;
        let value_at = |at: usize| match words[at].strip_prefix(name)? {
            "" => words.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        };
        (0..words.len()).filter_map(value_at).collect()
    }

    /// Returns the label of this node's containers.
    pub(super) fn label(&self) -> String {
        format!("relais.node={}", self.settings.node)
    }

    /// Returns the ids of this node's containers, one on each line.
    pub(super) async fn own_containers(&self) -> Result<String, String> {
        let filter = format!("label={}", self.label());
        let arguments = ["ps", "--all", "--quiet", "--filter", &filter];
        let mut listed = self.call(&arguments).await;

        // If all processes of a rootless podman were killed while a container ran, it refuses to work until this repair.
        if listed.as_ref().is_err_and(|why| why.contains("system migrate") && why.contains("any running process")) {
            // Only the next call tells whether it has helped.
            self.call(&["system", "migrate"]).await.ok();
            listed = self.call(&arguments).await;
        }
        listed.map_err(|why| format!("`{} ps` failed: {why}", self.program.display()))
    }

    /// Returns the arguments that kill a container at once and remove it.
    pub(super) fn removal<'a>(&self, container: &'a str) -> Vec<&'a str> {
        let at_once = self.is_podman().then_some("--time=0");
        ["rm", "--force", "--volumes"].into_iter().chain(at_once).chain([container]).collect()
    }

    pub(super) async fn remove(&self, container: &str) {
        if let Err(reason) = self.call(&self.removal(container)).await {
            tracing::warn!(container, reason, "failed to remove a finished container");
        }
    }

    /// Returns the output of a short call, or the engine's error.
    pub(super) async fn call(&self, arguments: &[&str]) -> Result<String, String> {
        let ended = tokio::time::timeout(CALL_LIMIT, self.follow(arguments, |_| {})).await;
        ended.unwrap_or_else(|_| Err(format!("it did not respond within {} s", CALL_LIMIT.as_secs())))
    }

    /// Like [`Engine::call`], but without a time limit. `on_message` gets each line of the engine's stderr.
    pub(super) async fn follow(&self, arguments: &[&str], on_message: impl Fn(&str)) -> Result<String, String> {
        let mut command = Command::new(&self.program);
        command.args(arguments).env_clear().envs(self.env.clone()).current_dir("/").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());

        // The start waits for the file of the program.
        let runtime = tokio::runtime::Handle::current();
        let starting = blocking::call_about(self.program.display().to_string(), move || {
            let _context = runtime.enter();
            command.spawn().map(Call).map_err(|error| error.to_string())
        });
        let mut call = starting.await.map_err(|error| error.to_string())??;
        let (mut stdout, stderr) =
            call.0.stdout.take().zip(call.0.stderr.take()).ok_or("its output can't be captured")?;

        let mut output = String::new();
        let mut messages = Vec::new();
        let read_messages = async {
            let mut lines = BufReader::new(stderr).split(b'\n');
            while let Some(line) = lines.next_segment().await? {
                on_message(String::from_utf8_lossy(&line).trim());
                messages.extend(line);
                messages.push(b'\n');
                messages.drain(..messages.len().saturating_sub(MESSAGES_BYTES_MAX));
            }
            Ok(())
        };
        tokio::try_join!(stdout.read_to_string(&mut output), read_messages).map_err(|error| error.to_string())?;

        let status = call.0.wait().await.map_err(|error| error.to_string())?;
        if status.success() { Ok(output) } else { Err(complaint(&messages).unwrap_or_else(|| status.to_string())) }
    }
}
