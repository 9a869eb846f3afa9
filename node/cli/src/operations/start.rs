//! `relais start`: runs a node in this process.
//!
//! This module collects and checks the settings. The caller's `run_node` does the rest.

mod network;
mod unit;

use crate::operations::config::environment;
use crate::shared::failure::Failure;
use relais_host::config::{ConfigError, Layer, RawSetting, StartConfig, is_variable, parse_label};
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// With `--exit-with-stdin`, the time that a node has to stop, in addition to the time for its jobs, before it is
/// killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Start a node, creating a new cluster unless it has existing data or --join is given
#[derive(clap::Args)]
#[command(after_help = "\
You can also put any setting in the config file or the environment. The config file is TOML: its
keys are the flag names with `_` instead of `-`, and labels are a table. Environment variables look
like RELAIS_NAME, RELAIS_SLOTS and RELAIS_LABELS=k=v,…, except that --token is RELAIS_JOIN_TOKEN.
Flags override the environment, and the environment overrides the file.

A node won't start from a data directory that was copied or moved. To override this check, stop the
original node permanently, then set RELAIS_ACCEPT_MOVED=1 the first time you start the copy. The
other nodes reject the copy while the original is still running. Never do this with an old backup
of the directory, because it lacks any data that the node has accepted since. Instead, join as a
new node with an empty --data-dir.

Examples:
  relais start
  relais start --name n2 --join 10.0.0.5:7800 --token rl1.…
  relais start --name w1 --witness --join 10.0.0.5:7800 --token rl1.…
  relais start --name office --worker-only --join relais.example.com:7800 --token rl1.…
  relais start --config /etc/relais.toml --label zone=eu --slots 8
  relais start --data-dir /srv/relais --print-unit | sudo tee /etc/systemd/system/relais.service")]
pub(crate) struct Start {
    /// The name of the node [default: the host name]
    #[arg(long)]
    name: Option<String>,
    /// The directory that stores the node's data [default: ./relais-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The address on which the HTTP API listens [default: 127.0.0.1:7700]
    #[arg(long, value_name = "IP:PORT")]
    http: Option<String>,
    /// The certificate for HTTPS, which uses the same port as HTTP. Use `cluster` for a certificate issued by the cluster's
    /// CA, or pass PEM certificate and key files, which are reloaded when they change [default: cluster]
    #[arg(long, value_name = "CERT,KEY")]
    http_tls: Option<String>,
    /// The address on which the node listens for other nodes (QUIC, UDP) [default: 0.0.0.0:7800]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<String>,
    /// The address that other nodes use to reach this node [default: the local address used to reach the --join address]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// The URL at which clients reach the HTTP API [default: derived from --http]
    #[arg(long, value_name = "URL")]
    advertise_http: Option<String>,
    /// How many jobs may run here at once [default: one job per core, but at most one job per 512 MiB of memory]
    #[arg(long, value_name = "NUMBER")]
    slots: Option<String>,
    /// The number of cores that jobs can reserve [default: all]
    #[arg(long, value_name = "CORES")]
    cpu: Option<String>,
    /// The amount of memory that jobs can reserve [default: all]
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// The users that jobs may run as with `submit --user`; jobs that don't specify a user run as the first user in the
    /// list. Requires root [default: the node's user, or any user if the node runs as root]
    #[arg(long, value_name = "NAME,…")]
    job_users: Option<String>,
    /// Offer a resource that jobs can request, as a list of named units (gpu=0,1) or a count (licence=4). Can be repeated
    #[arg(long, value_name = "NAME=UNITS")]
    resource: Vec<String>,
    /// The container images that jobs may use; a trailing `*` is a wildcard [default: none]
    #[arg(long, value_name = "IMAGE,…")]
    images: Option<String>,
    /// The program that runs containers [default: podman, falling back to docker]
    #[arg(long, value_name = "PROGRAM")]
    container_runtime: Option<String>,
    /// Extra arguments for the container runtime's `run` command, separated by spaces
    #[arg(long, value_name = "ARGUMENTS", allow_hyphen_values = true)]
    container_options: Option<String>,
    /// The directories that jobs may mount in their containers; append :ro for read-only access [default: none]
    #[arg(long, value_name = "DIR[:ro],…")]
    container_mounts: Option<String>,
    /// The timeout for pulling an image [default: 30m]
    #[arg(long, value_name = "DURATION")]
    pull_timeout: Option<String>,
    /// The maximum number of processes and threads per job, or 0 for no limit [default: a quarter of the machine's limit]
    #[arg(long, value_name = "NUMBER")]
    job_processes: Option<String>,
    /// A shell command that checks this machine's health; while it fails, the node accepts no jobs and its services move
    /// elsewhere
    #[arg(long, value_name = "COMMAND")]
    health_command: Option<String>,
    /// Add a label that jobs can require. Use the same `failure_domain` label for nodes that could fail together, such
    /// as those in one rack
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Only vote and store the journal, without running jobs or becoming the dispatcher. Use this to add a small third
    /// voter to a two-node cluster
    #[arg(long)]
    witness: bool,
    /// Only run jobs. The node doesn't vote, and doesn't receive the journal or the cluster's keys. Use this for machines
    /// that can't accept incoming connections, such as those behind NAT
    #[arg(long)]
    worker_only: bool,
    /// Like --worker-only, but for a short-lived machine. The node leaves the cluster and deletes its data when it stops.
    /// If the node is lost, the cluster removes it without raising an alert
    #[arg(long)]
    ephemeral: bool,
    /// Join a cluster by connecting to an existing node's --listen or --advertise address. The new node reconnects to
    /// that address whenever it can't find a dispatcher. If a worker-only node can't use UDP, specify the `https://` URL of
    /// a node or load balancer instead. HTTPS connections respect HTTPS_PROXY
    #[arg(long, value_name = "HOST:PORT|URL")]
    join: Option<String>,
    /// The join token, from `relais token create`
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// Stop accepting new work when free disk space falls below this size [default: 64MiB]
    #[arg(long, value_name = "SIZE")]
    min_free: Option<String>,
    /// How long running jobs may continue after the node is told to stop; a second signal stops them immediately [default:
    /// 10m, or 5s with --ephemeral]
    #[arg(long, value_name = "DURATION")]
    stop_timeout: Option<String>,
    /// The disk space allowed for job output. Above this limit, the oldest output is deleted [default: a quarter of the disk]
    #[arg(long, value_name = "SIZE")]
    max_output: Option<String>,
    /// The disk space allowed for large artifacts that have no artifact store [default: a quarter of the disk]
    #[arg(long, value_name = "SIZE")]
    max_artifacts: Option<String>,
    /// Also write job output to this file as JSON lines, with secrets masked; use `-` for standard output
    #[arg(long, value_name = "FILE")]
    output_log: Option<String>,
    /// Serve HTTP to other machines without requiring API tokens; this lets anyone with network access run commands on
    /// this machine
    #[arg(long)]
    insecure_http: bool,
    /// The log format: text or json [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Read settings from this TOML file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print a systemd unit that runs this command in the current directory as the current user, then exit
    #[arg(long)]
    print_unit: bool,
    /// Stop when standard input is closed
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
}

impl Start {
    /// Runs the node until it stops.
    pub(crate) fn run(self, run_node: impl FnOnce(StartConfig) -> ExitCode) -> ExitCode {
        let print_unit = self.print_unit;
        let config = self.config().map_err(|error| Failure::Usage(error.to_string()));
        let config = match config {
            Ok(config) if print_unit => return exit_code(write_unit(&config)),
            Ok(config) => config,
            Err(failure) => return exit_code(Err(failure)),
        };
        if config.exit_with_stdin {
            let timeout = STOP_TIMEOUT.saturating_add(Duration::from_millis(config.stop_timeout_ms));
            std::thread::spawn(move || stop_when_stdin_closes(timeout));
        }
        run_node(config)
    }

    fn config(self) -> Result<StartConfig, ConfigError> {
        let file = self.config.clone();
        let host = hostname::get().unwrap_or_default();
        StartConfig::load(file.as_deref(), environment(), self.layer()?, &host.to_string_lossy())
    }

    fn layer(self) -> Result<Layer, ConfigError> {
        let given = |name, text: Option<String>| text.map(|text| RawSetting::flag(name, text));
        let switch = |name, on: bool| on.then(|| RawSetting::flag(name, "true"));
        let mut layer = Layer {
            name: given("--name", self.name),
            data_dir: given("--data-dir", self.data_dir),
            http: given("--http", self.http),
            http_tls: given("--http-tls", self.http_tls),
            listen: given("--listen", self.listen),
            advertise: given("--advertise", self.advertise),
            advertise_http: given("--advertise-http", self.advertise_http),
            slots: given("--slots", self.slots),
            cpu: given("--cpu", self.cpu),
            memory: given("--memory", self.memory),
            job_users: given("--job-users", self.job_users),
            resources: given("--resource", (!self.resource.is_empty()).then(|| self.resource.join(" "))),
            images: given("--images", self.images),
            container_runtime: given("--container-runtime", self.container_runtime),
            container_options: given("--container-options", self.container_options),
            container_mounts: given("--container-mounts", self.container_mounts),
            pull_timeout: given("--pull-timeout", self.pull_timeout),
            job_processes: given("--job-processes", self.job_processes),
            health_command: given("--health-command", self.health_command),
            labels: Default::default(),
            witness: switch("--witness", self.witness),
            worker_only: switch("--worker-only", self.worker_only),
            ephemeral: switch("--ephemeral", self.ephemeral),
            join: given("--join", self.join),
            token: given("--token", self.token),
            min_free: given("--min-free", self.min_free),
            stop_timeout: given("--stop-timeout", self.stop_timeout),
            max_output: given("--max-output", self.max_output),
            max_artifacts: given("--max-artifacts", self.max_artifacts),
            output_log: given("--output-log", self.output_log),
            insecure_http: switch("--insecure-http", self.insecure_http),
            log_format: given("--log-format", self.log_format),
            exit_with_stdin: switch("--exit-with-stdin", self.exit_with_stdin),
        };
        for text in &self.label {
            let (key, value) =
                parse_label(text).map_err(|reason| ConfigError::invalid_flag("label", text, "--label", &reason))?;
            layer.labels.insert(key, RawSetting::flag("--label", value));
        }
        Ok(layer)
    }
}

fn exit_code(result: Result<(), Failure>) -> ExitCode {
    result.map_or_else(
        |failure| {
            failure.print();
            ExitCode::from(failure.exit_code())
        },
        |()| ExitCode::SUCCESS,
    )
}

/// Writes a unit that does the same as this process would do without `--print-unit`.
fn write_unit(config: &StartConfig) -> Result<(), Failure> {
    let failed = |what| move |error| Failure::Local(format!("can't find {what}: {error}"));
    let folder = std::env::current_dir().map_err(failed("the current directory"))?;
    let program = std::env::current_exe().map_err(failed("the path of this program"))?;
    let arguments = std::env::args_os().skip(1).filter(|argument| argument != "--print-unit");
    let uid = nix::unistd::geteuid();
    let user = nix::unistd::User::from_uid(uid).ok().flatten();
    let network = network::carry_over(config.name.as_str())?;
    let own_variables = environment().filter(|(name, _)| is_variable(name) || name == "RELAIS_LOG");
    let unit = unit::unit(&unit::Place {
        user: user.map_or_else(|| uid.to_string(), |user| user.name),
        folder: &folder,
        program: &program,
        arguments: arguments.map(|argument| argument.to_string_lossy().into_owned()).collect(),
        variables: own_variables.chain(network.public).collect(),
        environment_file: network.private_file.as_deref(),
        stop_timeout_ms: config.stop_timeout_ms,
    });
    Ok(std::io::stdout().write_all(unit.as_bytes())?)
}

/// Waits until standard input is closed, which happens when the parent process ends. Then sends SIGTERM to this
/// process, and SIGKILL if it still runs after `timeout`.
fn stop_when_stdin_closes(timeout: Duration) {
    let mut buffer = [0u8; 256];
    let mut input = std::io::stdin().lock();
    while matches!(input.read(&mut buffer), Ok(n) if n > 0) {}
    // Errors are ignored: the parent is gone, so there is no one to report them to.
    let this = nix::unistd::getpid();
    let _ = nix::sys::signal::kill(this, nix::sys::signal::Signal::SIGTERM);
    std::thread::sleep(timeout);
    let _ = nix::sys::signal::kill(this, nix::sys::signal::Signal::SIGKILL);
}
