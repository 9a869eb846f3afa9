//! Runs the program against a fake node, and checks exit codes, output and messages.

#[path = "cli/fake_node.rs"]
mod fake_node;

#[path = "cli/errors.rs"]
mod errors;
#[path = "cli/escapes.rs"]
mod escapes;
#[path = "cli/journal.rs"]
mod journal;
#[path = "cli/last.rs"]
mod last;
#[path = "cli/show.rs"]
mod show;
#[path = "cli/submit.rs"]
mod submit;
#[path = "cli/typed.rs"]
mod typed;
#[path = "cli/wait.rs"]
mod wait;
