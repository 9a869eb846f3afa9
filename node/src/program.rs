//! The program: the entry point of `relais`, and of programs that add their own job kinds.
//!
//! Such a program is a complete `relais` that also offers its own kinds. Jobs of these kinds run only on nodes that
//! offer them; the other nodes of the cluster can be plain `relais`.
//!
//! ```no_run
//! use relais_node::program::{HandlerError, Program};
//! use serde_json::json;
//!
//! fn main() -> std::process::ExitCode {
//!     let program = Program::new().handle("greet", |call| async move {
//!         let name = call.payload["name"].as_str().ok_or_else(|| HandlerError::fatal("`name` is missing"))?;
//!         Ok(json!({ "greeting": format!("hello {name}") }))
//!     });
//!     program.main()
//! }
//! ```

pub use relais_worker::executor::handler::{Call, Handled, HandlerError};

use relais_protocol::jobs::kind::JobKind;
use relais_spec::job::is_valid_kind;
use relais_worker::executor::handler::Handlers;
use std::process::ExitCode;

/// A `relais` program with job handlers.
#[derive(Default)]
pub struct Program {
    handlers: Handlers,
}

impl Program {
    /// Creates a plain `relais`, without handlers.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a job kind. Its jobs are run by `handler`.
    ///
    /// # Panics
    /// `kind` is not a valid name (1 to 64 characters of a-z 0-9 . _ -, starting with a letter), or it is a built-in
    /// kind.
    #[must_use]
    pub fn handle<F, Fut>(self, kind: &str, handler: F) -> Self
    where
        F: Fn(Call) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Handled> + Send + 'static,
    {
        let is_taken = JobKind::named(kind).has_reserved_name();
        assert!(
            is_valid_kind(kind) && !is_taken,
            "`{kind}` can't be the name of a custom kind; use a name such as `resize-image`"
        );
        Self { handlers: self.handlers.with(kind, handler) }
    }

    /// Runs the program: the `relais` command line, and the entry points of its own child processes. Call it outside of
    /// any async runtime.
    pub fn main(self) -> ExitCode {
        let first = std::env::args_os().nth(1);
        match first.as_deref().and_then(|argument| argument.to_str()) {
            Some("__spawner") => relais_worker::spawner::main(crate::run::death_notice::announce),
            Some(crate::jobs::copy_tasks::ENGINE_COMMAND) => relais_copy::main(),
            Some(crate::jobs::outboxes::engines::COMMAND) => relais_copy::serve_outbox(),
            Some(crate::operations::drill::RESTART_COMMAND) => crate::operations::drill::restart_main(),
            Some(crate::operations::drill::RESUME_COMMAND) => crate::operations::drill::resume_main(),
            _ => relais_cli::main(|config| crate::run::run(config, &self.handlers), relais_api::check_documents),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn custom_kinds_need_a_valid_and_unused_name() {
        let offer = |kind: &'static str| {
            std::panic::catch_unwind(move || Program::new().handle(kind, |_| async { Ok(Value::Null) })).is_ok()
        };
        assert!(offer("greet") && offer("a.b_c-9"));
        for kind in ["exec", "http", "noop", "external", "copy", "", "A", "9a", "a b", "ä"] {
            assert!(!offer(kind), "{kind}");
        }
    }
}
