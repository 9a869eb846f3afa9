//! The `relais` command line.
//!
//! ```text
//! relais start ──► settings ──► `run_node`          (this process becomes a node)
//! relais dev ──► several `relais start` processes   (a cluster on this machine)
//! other commands ──► client ──HTTP──► any node      (see docs/reference/api.md)
//! ```
//!
//! Each command has a module with its options and its code, in the folder of its subject. `relais_client` sends requests to the API, [`shared::output`] prints the
//! results, and [`shared::failure`] has the error messages and exit codes.

#![deny(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
mod shared;

mod access;
mod alerting;
mod automation;
mod data;
mod operations;
mod work;
pub use automation::project::readers;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use relais_host::config::StartConfig;
use relais_spec::project::CheckDocuments;
use shared::failure::Failure;
use std::process::ExitCode;
use work::jobs::{explain, result, show, wait};

/// Run workflows, cron jobs and services on a cluster with automatic failover
#[derive(Parser)]
#[command(name = "relais", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Dev(operations::dev::Dev),
    Start(Box<operations::start::Start>),
    Submit(Box<work::submit::Submit>),
    Jobs(Box<work::job_commands::Jobs>),
    Job(show::Job),
    Logs(work::logs::Logs),
    Grep(work::grep::Grep),
    Result(result::JobResult),
    Explain(explain::Explain),
    Events(operations::events::Events),
    Cancel(work::job_actions::Cancel),
    Retry(work::job_actions::Retry),
    Failures(work::jobs::failures::Failures),
    Delete(work::job_actions::Delete),
    Wait(wait::Wait),
    Schedules(automation::schedules::Schedules),
    Services(automation::services::Services),
    Workers(work::workers::Workers),
    Init(automation::project::init::Init),
    Check(automation::project::check::Check),
    Apply(automation::project::apply::Apply),
    Diff(automation::project::apply::Diff),
    Export(automation::project::export::Export),
    Import(automation::project::import::Import),
    Schema(automation::project::schema::Schema),
    Workflows(Box<automation::workflows::Workflows>),
    Run(automation::workflows::run::Run),
    Runs(Box<automation::workflows::runs::Runs>),
    Files(automation::workflows::artifacts::Files),
    Backfill(automation::workflows::backfill::Backfill),
    /// Approve a step so that its run can continue
    #[command(after_help = "Example:\n  relais approve 01963a0c..456789ab --comment 'the totals are right'")]
    Approve(automation::workflows::approve::Answer),
    /// Reject a step, which makes it fail
    #[command(after_help = "Example:\n  relais reject 01963a0c..456789ab check --comment 'two files are missing'")]
    Reject(automation::workflows::approve::Answer),
    Alerts(alerting::alerts::Alerts),
    Channels(alerting::channels::Channels),
    Copy(Box<data::copy::CopyData>),
    Cursors(data::cursors::Cursors),
    Connections(data::connections::Connections),
    Secrets(access::secrets::Secrets),
    Nodes(operations::nodes::Nodes),
    Leave(operations::leave::Leave),
    Queues(work::queues::Queues),
    Cluster(operations::cluster::Cluster),
    Backup(operations::backup::Backup),
    Restore(operations::restore::Restore),
    Journal(operations::journal::Journal),
    Tokens(access::token::Token),
    Login(access::login::Login),
    Logout(access::logout::Logout),
    Whoami(access::whoami::Whoami),
    SignOn(access::sign_on::SignOn),
    Contexts(access::context::Context),
    Audit(access::audit::Audit),
    Drill(operations::drill::Drill),
    Bench(operations::bench::Bench),
    Doctor(operations::doctor::Doctor),
    Top(operations::top::Top),
    Config(operations::config::Config),
    Completion(shared::completions::Completion),
    Man(shared::completions::Man),
}

/// Returns all commands with all their names.
fn tree() -> clap::Command {
    shared::verbs::with_aliases(Cli::command())
}

/// Runs the command in the process's arguments and returns its exit code, as in `docs/reference/command-line.md#exit-codes`.
/// For `relais start`, it checks the settings and calls `run_node`.
///
/// The node and the API are given as functions, so that a change to them does not compile this package again.
///
/// Must be called outside of any async runtime, because commands start their own.
pub fn main(run_node: impl FnOnce(StartConfig) -> ExitCode, check_documents: CheckDocuments) -> ExitCode {
    let tree = shared::help::with_overview(tree());
    let command = shared::typed::translate(&tree, std::env::args_os().collect()).map(|words| {
        let verbs = words.get(1).and_then(|word| tree.find_subcommand(word)).map(shared::help::verbs_of);
        let parsed = tree.try_get_matches_from(words).and_then(|matches| Cli::from_arg_matches(&matches));
        parsed.unwrap_or_else(|error| shared::help::exit(&error, verbs)).command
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
