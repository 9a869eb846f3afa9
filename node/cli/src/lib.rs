//! The `relais` command line.
//!
//! ```text
//! relais start ──► settings ──► `run_node`          (this process becomes a node)
//! relais dev ──► several `relais start` processes   (a cluster on this machine)
//! other commands ──► client ──HTTP──► any node      (see docs/reference/api.md)
//! ```
//!
//! Each command has a module with its options and its code. `relais_client` sends requests to the API, [`output`] prints the
//! results, and [`failure`] has the error messages and exit codes.

#![deny(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
mod terminal;

mod args;
mod definitions;
mod failure;
mod grep;
mod help;
mod output;
mod peers;
mod piped_input;
mod signals;
mod typed;
mod unknown_names;
mod verbs;

mod alerts;
mod audit;
mod backup;
mod bench;
mod channels;
mod cluster;
mod completions;
mod config;
mod connections;
mod context;
mod contexts;
mod copy;
mod cursors;
mod dev;
mod doctor;
mod drill;
mod event_stream;
mod events;
mod job_actions;
mod job_commands;
mod job_files;
mod jobs;
mod journal;
mod leave;
mod login;
mod logout;
mod logs;
mod nodes;
mod project;
mod queues;
mod restore;
mod schedules;
mod secrets;
mod services;
mod sign_on;
mod start;
mod submit;
mod token;
mod top;
mod unset;
mod whoami;
mod workers;
mod workflows;

pub use project::readers;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use failure::Failure;
use jobs::{explain, result, show, wait};
use relais_host::config::StartConfig;
use relais_spec::project::CheckDocuments;
use std::process::ExitCode;

/// Run workflows, cron jobs and services on a cluster with automatic failover
#[derive(Parser)]
#[command(name = "relais", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Dev(dev::Dev),
    Start(Box<start::Start>),
    Submit(Box<submit::Submit>),
    Jobs(Box<job_commands::Jobs>),
    Job(show::Job),
    Logs(logs::Logs),
    Grep(grep::Grep),
    Result(result::JobResult),
    Explain(explain::Explain),
    Events(events::Events),
    Cancel(job_actions::Cancel),
    Retry(job_actions::Retry),
    Failures(jobs::failures::Failures),
    Delete(job_actions::Delete),
    Wait(wait::Wait),
    Schedules(schedules::Schedules),
    Services(services::Services),
    Workers(workers::Workers),
    Init(project::init::Init),
    Check(project::check::Check),
    Apply(project::apply::Apply),
    Diff(project::apply::Diff),
    Export(project::export::Export),
    Import(project::import::Import),
    Schema(project::schema::Schema),
    Workflows(Box<workflows::Workflows>),
    Run(workflows::run::Run),
    Runs(Box<workflows::runs::Runs>),
    Files(workflows::kept_files::Files),
    Backfill(workflows::backfill::Backfill),
    /// Approve a step so that its run can continue
    #[command(after_help = "Example:\n  relais approve 01963a0c..456789ab --comment 'the totals are right'")]
    Approve(workflows::approve::Answer),
    /// Reject a step, which makes it fail
    #[command(after_help = "Example:\n  relais reject 01963a0c..456789ab check --comment 'two files are missing'")]
    Reject(workflows::approve::Answer),
    Alerts(alerts::Alerts),
    Channels(channels::Channels),
    Copy(Box<copy::CopyData>),
    Cursors(cursors::Cursors),
    Connections(connections::Connections),
    Secrets(secrets::Secrets),
    Nodes(nodes::Nodes),
    Leave(leave::Leave),
    Queues(queues::Queues),
    Cluster(cluster::Cluster),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Journal(journal::Journal),
    Tokens(token::Token),
    Login(login::Login),
    Logout(logout::Logout),
    Whoami(whoami::Whoami),
    SignOn(sign_on::SignOn),
    Contexts(context::Context),
    Audit(audit::Audit),
    Drill(drill::Drill),
    Bench(bench::Bench),
    Doctor(doctor::Doctor),
    Top(top::Top),
    Config(config::Config),
    Completion(completions::Completion),
    Man(completions::Man),
}

/// Returns all commands with all their names.
fn tree() -> clap::Command {
    verbs::with_aliases(Cli::command())
}

/// Runs the command in the process's arguments and returns its exit code, as in `docs/reference/command-line.md#exit-codes`.
/// For `relais start`, it checks the settings and calls `run_node`.
///
/// The node and the API are given as functions, so that a change to them does not compile this package again.
///
/// Must be called outside of any async runtime, because commands start their own.
pub fn main(run_node: impl FnOnce(StartConfig) -> ExitCode, check_documents: CheckDocuments) -> ExitCode {
    let tree = help::with_overview(tree());
    let command = typed::translate(&tree, std::env::args_os().collect()).map(|words| {
        let verbs = words.get(1).and_then(|word| tree.find_subcommand(word)).map(help::verbs_of);
        let parsed = tree.try_get_matches_from(words).and_then(|matches| Cli::from_arg_matches(&matches));
        parsed.unwrap_or_else(|error| help::exit(&error, verbs)).command
    });
    let result = match command {
        Ok(Command::Start(start)) => return start.run(run_node),
        Ok(Command::Check(check)) => check.run(check_documents),
        Ok(other) => with_runtime(other),
        Err(failure) => Err(failure),
    };
    match result {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            failure.print();
            ExitCode::from(failure.exit_code())
        }
    }
}

fn with_runtime(command: Command) -> Result<u8, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
        Failure::Local(format!("can't start the async runtime: {error}; raise the limit on open files"))
    })?;
    let result = runtime.block_on(run(command));
    // A blocking read of standard input can't be cancelled, and the process must not wait for it.
    runtime.shutdown_background();
    result
}

async fn run(command: Command) -> Result<u8, Failure> {
    match command {
        Command::Dev(dev) => dev.run().await,
        Command::Start(_) | Command::Check(_) => unreachable!("`main` runs this command without a runtime"),
        Command::Submit(submit) => submit.run().await,
        Command::Jobs(jobs) => jobs.run().await,
        Command::Job(job) => job.run().await,
        Command::Logs(logs) => logs.run().await,
        Command::Grep(grep) => grep.run().await,
        Command::Result(result) => result.run().await,
        Command::Delete(delete) => delete.run().await,
        Command::Explain(explain) => explain.run().await,
        Command::Events(events) => events.run().await,
        Command::Cancel(cancel) => cancel.run().await,
        Command::Retry(retry) => retry.run().await,
        Command::Failures(failures) => failures.run().await,
        Command::Wait(wait) => wait.run().await,
        Command::Schedules(schedules) => schedules.run().await,
        Command::Services(services) => services.run().await,
        Command::Workers(workers) => workers.run().await,
        Command::Init(init) => init.run(),
        Command::Apply(apply) => apply.run().await,
        Command::Diff(diff) => diff.run().await,
        Command::Export(export) => export.run().await,
        Command::Import(import) => import.run().await,
        Command::Schema(schema) => schema.run(),
        Command::Workflows(workflows) => workflows.run().await,
        Command::Run(run) => run.run().await,
        Command::Runs(runs) => runs.run().await,
        Command::Backfill(backfill) => backfill.run().await,
        Command::Approve(answer) => answer.run("approve").await,
        Command::Reject(answer) => answer.run("reject").await,
        Command::Alerts(alerts) => alerts.run().await,
        Command::Channels(channels) => channels.run().await,
        Command::Copy(copy) => copy.run().await,
        Command::Files(files) => files.run().await,
        Command::Cursors(cursors) => cursors.run().await,
        Command::Connections(connections) => connections.run().await,
        Command::Secrets(secrets) => secrets.run().await,
        Command::Nodes(nodes) => nodes.run().await,
        Command::Leave(leave) => leave.run().await,
        Command::Queues(queues) => queues.run().await,
        Command::Cluster(cluster) => cluster.run().await,
        Command::Backup(backup) => backup.run().await,
        Command::Restore(restore) => restore.run(),
        Command::Journal(journal) => journal.run().await,
        Command::Tokens(token) => token.run().await,
        Command::Login(login) => login.run().await,
        Command::Logout(logout) => logout.run().await,
        Command::Whoami(whoami) => whoami.run().await,
        Command::SignOn(sign_on) => sign_on.run().await,
        Command::Contexts(context) => context.run(),
        Command::Audit(audit) => audit.run().await,
        Command::Drill(drill) => drill.run().await,
        Command::Bench(bench) => bench.run().await,
        Command::Doctor(doctor) => doctor.run().await,
        Command::Top(top) => top.run().await,
        Command::Config(config) => config.run(),
        Command::Completion(completion) => completion.run(),
        Command::Man(man) => man.run(),
    }
}

#[cfg(test)]
mod tests;
