//! Runs one node, from its configuration to its end. This is the only place where the parts of a node are created and
//! connected.
//!
//! ```text
//!   data directory ► identity (create, join or load) ► transport ► journal ► actors ► election ► HTTP
//! ```

mod actors;
mod addresses;
mod api_backend;
mod container_engine;
pub(crate) mod death_notice;
mod election_thread;
mod facts;
mod gpus;
mod identity;
mod inbound;
mod join_request;
mod low_memory;
mod own_address;
mod runtime;
mod service_manager;
mod services;
mod signals;
mod start;
mod stop;
mod term;
mod worker;
mod worker_rights;

use crate::base::exit::Ending;
use crate::base::logging::{print_error, print_line};
use crate::base::restart;
use crate::base::vital;
use crate::run::runtime::CoreRuntime;
use relais_host::config::StartConfig;
use relais_worker::executor::handler::Handlers;
use std::path::Path;
use std::process::ExitCode;
use tokio::runtime::{Builder, Runtime};

/// Why a node did not start, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct StartFailed(pub String);

impl StartFailed {
    fn of(error: impl std::fmt::Display) -> Self {
        Self(error.to_string())
    }
}

/// Runs one node until it is stopped. It offers the kinds of `handlers` in addition to the built-in ones.
pub(crate) fn run(config: StartConfig, handlers: &Handlers) -> ExitCode {
    let can_join_again = config.ephemeral && config.join.as_ref().is_some_and(|join| join.token.is_some());
    let is_witness = config.witness;
    if is_witness {
        low_memory::restart_with_less_memory();
    }
    crate::base::logging::init(config.log_format);
    // It fails if this process has installed a provider already, which is the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let system = actix_rt::System::new();
    let ended = match CoreRuntime::start().and_then(|core| Ok((core, handler_runtime(handlers)?))) {
        Ok((core, runtime)) => {
            let custom = runtime.as_ref().map(|runtime| worker::CustomHandlers { handlers, runtime: runtime.handle() });
            let ended = system.block_on(async {
                let (node, signals) = start::start(config, custom, &core).await?;
                if is_witness {
                    actix_rt::spawn(low_memory::release_pages_of_start(node.services.node.clone()));
                }
                let data_dir = node.services.node.folders.path().to_owned();
                Ok((stop::run_until_end(node, signals).await, data_dir))
            });
            vital::note_stop();
            runtime.into_iter().for_each(Runtime::shutdown_background);
            core.stop();
            ended
        }
        Err(failed) => Err(failed),
    };
    crate::base::logging::flush();
    match ended {
        Ok(_) if restart::is_requested() => restart::start_again(std::env::args_os().skip(1)),
        Ok((Ending::Forgotten(_), data_dir)) if can_join_again => join_again(&data_dir),
        Ok((ending, data_dir)) => ending.finish(&data_dir),
        Err(StartFailed(reason)) => {
            print_error(&reason);
            ExitCode::FAILURE
        }
    }
}

/// Starts an ephemeral node again as a new one. Nobody watches such a machine, so it would otherwise stay idle while it is paid for.
fn join_again(data_dir: &Path) -> ExitCode {
    print_line("the cluster removed this ephemeral node while it was offline; rejoining as a new node");
    if let Err(error) = relais_host::data_dir::purge(data_dir) {
        print_error(&error.to_string());
        return ExitCode::FAILURE;
    }
    restart::start_again(std::env::args_os().skip(1))
}

/// Creates the runtime for handlers, if there are any.
fn handler_runtime(handlers: &Handlers) -> Result<Option<Runtime>, StartFailed> {
    if handlers.is_empty() {
        return Ok(None);
    }
    let built = Builder::new_multi_thread().thread_name("relais-handler").enable_all().build();
    built.map(Some).map_err(|error| StartFailed(format!("cannot start handler threads: {error}")))
}
