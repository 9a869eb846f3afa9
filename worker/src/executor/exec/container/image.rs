//! Gets an image onto the node, and reads what it runs by default.
//!
//! The pull comes before the attempt's process, so it counts neither for `timeout` nor for a health check.

use super::engine::Engine;
use crate::executor::{Task, write_message};
use nix::sys::signal::Signal;
use relais_protocol::time::duration_text;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The options of `run` that `create` refuses.
const ONLY_FOR_RUN: [&str; 5] = ["--sig-proxy", "--detach-keys", "--preserve-fds", "--rmi", "--passwd"];

/// An image that is on the node.
pub(super) struct Image {
    pub(super) name: String,
    /// Its entry point and its command.
    pub(super) command: Vec<String>,
    pub(super) folder: PathBuf,
    /// Its value of `LD_PRELOAD`.
    pub(super) preload: Option<String>,
    stop_signal: Option<i32>,
}

impl Image {
    /// Returns the image's `STOPSIGNAL` if a job with this command runs the image's program. Others expect SIGTERM.
    pub(super) fn stop_signal_for(&self, command: &[String]) -> Option<i32> {
        let is_of_image = command.first().is_none_or(|program| {
            self.command.iter().any(|word| Path::new(word).file_name() == Path::new(program).file_name())
        });
        if is_of_image { self.stop_signal } else { None }
    }
}

/// Reads `SIGQUIT`, `quit` or `3`.
fn signal_number(text: &str) -> Option<i32> {
    let name = format!("SIG{}", text.to_ascii_uppercase().trim_start_matches("SIG"));
    name.parse::<Signal>().map(|signal| signal as i32).ok().or(text.parse().ok())
}

/// The settings of an image, by the OCI image specification.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    env: Option<Vec<String>>,
}

/// Returns an image, after a pull if the node lacks it or its options ask for one.
pub(super) async fn get(engine: &Engine, name: &str, container: &str, task: &Task) -> Result<Image, String> {
    let wants_newest = engine.option("--pull").last().is_some_and(|policy| !["missing", "never"].contains(policy));
    let any_copy_will_do = !wants_newest && engine.option("--platform").is_empty();
    if any_copy_will_do && let Ok(image) = inspect(engine, name).await {
        return Ok(image);
    }

    pull(engine, name, &format!("{container}-pull"), task).await?;
    inspect(engine, name).await
}

async fn inspect(engine: &Engine, name: &str) -> Result<Image, String> {
    let text = engine.call(&["image", "inspect", "--format={{json .Config}}", name]).await?;
    let config: Config =
        serde_json::from_str(&text).map_err(|error| format!("its configuration can't be read: {error}"))?;

    let words = config.entrypoint.into_iter().chain(config.cmd).flatten();
    let preload = config.env.iter().flatten().find_map(|variable| variable.strip_prefix("LD_PRELOAD="));
    Ok(Image {
        name: name.to_owned(),
        // `ENTRYPOINT [""]` removes the entry point of a base image.
        command: words.skip_while(String::is_empty).collect(),
        folder: PathBuf::from("/").join(config.working_dir.unwrap_or_default()),
        preload: preload.map(str::to_owned),
        stop_signal: config.stop_signal.as_deref().and_then(signal_number),
    })
}

/// Pulls by creating a container that never starts. Unlike `pull`, the command `create` takes the node's options for
/// `run`, which can have logins, a platform and a policy.
async fn pull(engine: &Engine, name: &str, container: &str, task: &Task) -> Result<(), String> {
    let label = engine.label();
    let options = engine.settings.options.iter().map(String::as_str);
    let mut arguments = vec!["create", "--name", container, "--label", &label, "--network=host"];
    arguments.extend(options.filter(|option| !ONLY_FOR_RUN.contains(&option.split('=').next().unwrap_or_default())));
    arguments.extend([name, "true"]);

    let show = |text: String| {
        if let Some(progress) = &task.progress {
            progress(text);
        }
    };
    write_message(&task.output, &format!("pulling {name}")).await;
    show(format!("pulling {name}"));

    let limit_ms = engine.settings.pull_timeout_ms;
    let pulling = engine.follow(&arguments, |message| show(format!("pulling {name}: {message}")));
    let Ok(pulled) = tokio::time::timeout(Duration::from_millis(limit_ms), pulling).await else {
        let limit = duration_text(limit_ms);
        return Err(format!(
            "pulling it took longer than {limit}; check the registry, or increase the node's `--pull-timeout`"
        ));
    };
    pulled?;

    engine.remove(container).await;
    show(format!("pulled {name}"));
    Ok(())
}
