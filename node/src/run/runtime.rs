//! The core runtime. It runs the journal, the executors, calls to other nodes, and the dispatcher actor.
//!
//! A journal entry takes many short steps that wait for each other. With few cores, one thread runs them all, including
//! the dispatcher's: to wake another thread would cost more than the step itself. With more cores there are several
//! threads, so that a long step does not delay the others.

use crate::run::StartFailed;
use actix_rt::{Arbiter, ArbiterHandle};
use relais_host::metrics::has_few_cores;
use std::sync::mpsc;
use tokio::runtime::{Builder, Handle, Runtime};

/// The number of threads if there are enough cores for them.
const THREADS: usize = 2;

/// The core runtime, and the thread of the dispatcher actor.
pub(super) struct CoreRuntime {
    /// The runtime for futures.
    pub(super) handle: Handle,
    /// The thread of the dispatcher actor.
    pub(super) arbiter: ArbiterHandle,
    /// `None` if the runtime runs on the dispatcher's thread.
    runtime: Option<Runtime>,
}

fn no_threads(error: &dyn std::fmt::Display) -> StartFailed {
    StartFailed(format!("cannot start threads: {error}; raise the process limit (`ulimit -u`)"))
}

impl CoreRuntime {
    /// Starts the threads. Must be called inside of an actix system.
    ///
    /// # Errors
    /// The system can't create threads.
    pub(super) fn start() -> Result<Self, StartFailed> {
        let failed = |error: std::io::Error| no_threads(&error);
        if !has_few_cores() {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(THREADS).thread_name("relais-engine").enable_all();
            let runtime = builder.build().map_err(failed)?;
            let arbiter = Arbiter::try_new().map_err(failed)?.handle();
            return Ok(Self { handle: runtime.handle().clone(), arbiter, runtime: Some(runtime) });
        }
        let (sender, receiver) = mpsc::channel();
        let arbiter = Arbiter::try_with_tokio_rt(move || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            // The receiver waits for it, below.
            let _ = sender.send(runtime.handle().clone());
            Ok(runtime)
        });
        let arbiter = arbiter.map_err(failed)?.handle();
        let handle = receiver.recv().map_err(|error| no_threads(&error))?;
        Ok(Self { handle, arbiter, runtime: None })
    }

    /// Stops the threads, without waiting for running tasks.
    pub(super) fn stop(self) {
        self.arbiter.stop();
        if let Some(runtime) = self.runtime {
            runtime.shutdown_background();
        }
    }
}
