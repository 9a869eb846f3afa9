//! Puts commands and the options of jobs under headings, and rewords the errors of the parser.

use clap::{Arg, Command};
use std::fmt::Write;

/// The commands under each heading of `relais --help`.
const COMMANDS: [(&str, &str); 6] = [
    ("Jobs", "submit jobs job logs grep result explain wait cancel failures retry delete copy queues workers"),
    (
        "Workflows, schedules and services",
        "run runs files approve reject backfill workflows cursors schedules services",
    ),
    ("Files in git", "init check apply diff export import schema"),
    ("Alerts and access", "alerts channels secrets connections token sign-on login logout whoami context audit"),
    ("Run a cluster", "dev start nodes node cluster leave backup restore config journal"),
    ("Check a cluster, and more", "doctor top events drill bench completion man"),
];

/// The options of a job under each heading. All others are under "Options".
const JOB_OPTIONS: [(&str, &str); 7] = [
    ("Time", "timeout grace delay at expires-at"),
    (
        "Retries",
        "retries initial-interval backoff-coefficient maximum-interval jitter non-retryable on-lost max-lost on-disconnect",
    ),
    ("The process", "env secret secret-file stdin image mount shm-size cwd user umask background"),
    (
        "Jobs that must not run together",
        "concurrency unique unique-for unique-scope on-conflict share debounce debounce-delay debounce-max-wait",
    ),
    ("Where it runs", "require node slots cpu memory resource placement"),
    ("Notifications", "notify alert late"),
    ("Arrays", "array inputs max-failures"),
];

/// Rust's messages about a wrong number, each with a plainer one.
const NUMBER_ERRORS: [(&str, &str); 4] = [
    ("invalid digit found in string", "not a whole number"),
    ("cannot parse integer from empty string", "not a whole number"),
    ("invalid float literal", "not a number"),
    ("number too large to fit in target type", "too large"),
];

/// Lists the commands of the program under their headings.
pub(crate) fn with_groups(program: Command) -> Command {
    let mut groups = String::new();
    for (heading, names) in COMMANDS {
        let style = program.get_styles().get_header();
        let _ = writeln!(groups, "{style}{heading}:{style:#}");
        for command in names.split(' ').filter_map(|name| program.find_subcommand(name)) {
            let _ =
                writeln!(groups, "  {:12} {}", command.get_name(), command.get_about().cloned().unwrap_or_default());
        }
        groups.push('\n');
    }
    program.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}Options:\n{{options}}{{after-help}}"
    ))
}

/// Puts an option of a job under its heading.
pub(crate) fn under_heading(option: Arg) -> Arg {
    match JOB_OPTIONS.iter().find(|(_, names)| names.split(' ').any(|name| Some(name) == option.get_long())) {
        Some((heading, _)) => option.help_heading(*heading),
        None => option,
    }
}

/// Prints the help or the error of the parser, and ends the process.
pub(crate) fn exit(error: &clap::Error) -> ! {
    let text = error.to_string();
    let Some((said, plain)) = NUMBER_ERRORS.iter().find(|(said, _)| error.use_stderr() && text.contains(said)) else {
        error.exit()
    };
    crate::terminal::write_error(&text.replace(said, plain));
    std::process::exit(error.exit_code())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::CommandFactory;

    #[test]
    fn each_command_is_under_one_heading() {
        let program = Cli::command();
        let mut commands: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<&str> = COMMANDS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }

    #[test]
    fn the_options_of_a_job_have_their_headings() {
        let program = Cli::command();
        let submit = program.find_subcommand("submit").unwrap();
        for (heading, names) in JOB_OPTIONS {
            for name in names.split(' ') {
                let option = submit.get_arguments().find(|option| option.get_long() == Some(name));
                assert_eq!(option.and_then(Arg::get_help_heading), Some(heading), "--{name}");
            }
        }
    }
}
