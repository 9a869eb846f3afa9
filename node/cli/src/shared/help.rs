//! Makes the overview of the commands, puts the options of jobs under headings, and rewords the errors of the parser.

use crate::shared::verbs::NOUNS;
use clap::{Arg, Command};
use std::fmt::Write;

/// What each of the [`NOUNS`] means, in the same order.
const NOUN_DESCRIPTIONS: [&str; NOUNS.len()] = [
    "Steps that depend on each other, defined in YAML",
    "Executions of workflows",
    "Single commands, requests, copies and tasks",
    "Jobs that run at regular times, like cron jobs",
    "Programs that Relais keeps running",
    "Failures and late work that need attention",
    "Limits and priorities for groups of jobs",
    "Saved positions of incremental copies",
    "Passwords and keys, stored encrypted",
    "Databases, file stores and servers that jobs use",
    "Destinations for alerts and messages, such as email or Slack",
    "The machines in the cluster",
    "External processes that run tasks, such as Python workers",
    "Credentials for the API and for joining the cluster",
    "The clusters that you have logged in to",
];

/// The commands that `relais --help` describes, besides the nouns.
const SHORTCUTS: [(&str, &str); 5] = [
    ("submit", "Run a command, a script, or jobs from a file"),
    ("run", "Start a workflow or a schedule now"),
    ("apply", "Create or update objects from YAML files"),
    ("logs", "Show the output of a job or a run"),
    ("doctor", "Check this machine and the cluster for problems"),
];

/// The commands that it only names. All others are short forms, such as `failures` for `jobs failures`.
const OTHERS: [(&str, &str); 5] = [
    ("Work", "cancel retry explain approve wait result grep backfill"),
    ("Files", "init check diff export import schema copy"),
    ("Cluster", "dev start cluster leave backup restore config journal"),
    ("Access", "login logout whoami sign-on audit"),
    ("Tools", "top events drill bench completion man"),
];

pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0    success
  1    the request failed
  2    invalid arguments
  69   no node reachable
  77   permission denied

With --wait or --follow, the command exits with the job's exit code, or 128 + N if signal N killed
the job. If the job has no exit code, the command exits with 3 if the job failed, 4 if it was
cancelled, and 5 if it timed out or expired.";

/// The options of a job under each heading. All others are under "Options".
const JOB_OPTIONS: [(&str, &str); 7] = [
    ("Time", "timeout grace delay at expires-at"),
    (
        "Retries",
        "retries initial-interval backoff-coefficient maximum-interval jitter non-retryable on-lost max-lost on-disconnect",
    ),
    ("Process", "env secret secret-file stdin image mount shm-size cwd user umask background"),
    (
        "Concurrency and deduplication",
        "concurrency unique unique-for unique-scope on-conflict share debounce debounce-delay debounce-max-wait",
    ),
    ("Placement and resources", "require node slots cpu memory resource placement"),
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

/// Gives the program a help that fits one screen.
pub(crate) fn with_overview(program: Command) -> Command {
    let bold = program.get_styles().get_header();
    let mut text =
        format!("{{about}}\n\n{bold}Try it:{bold:#}\n  relais dev --demo\n  relais submit --follow -- echo hello\n");

    let _ =
        writeln!(text, "\n{bold}relais NOUN VERB{bold:#}, such as `jobs list`. `relais NOUN --help` lists the verbs:");
    for (noun, description) in NOUNS.iter().zip(NOUN_DESCRIPTIONS) {
        let _ = writeln!(text, "  {noun:12} {description}");
    }

    let _ = writeln!(text, "\n{bold}Shortcuts:{bold:#}");
    for (name, purpose) in SHORTCUTS {
        let _ = writeln!(text, "  {name:12} {purpose}");
    }

    let _ = writeln!(text, "\n{bold}More commands{bold:#} (use --help for details):");
    for (heading, names) in OTHERS {
        let _ = writeln!(text, "  {heading:12} {}", names.replace(' ', ", "));
    }
    program.help_template(text)
}

/// Puts an option of a job under its heading.
pub(crate) fn under_heading(option: Arg) -> Arg {
    match JOB_OPTIONS.iter().find(|(_, names)| names.split(' ').any(|name| Some(name) == option.get_long())) {
        Some((heading, _)) => option.help_heading(*heading),
        None => option,
    }
}

/// Returns a sentence that names the verbs of a command.
pub(crate) fn verbs_of(noun: &Command) -> String {
    let verbs: Vec<&str> = noun.get_subcommands().map(Command::get_name).collect();
    format!("Subcommands of `relais {}`: {}", noun.get_name(), verbs.join(", "))
}

/// Prints the help or the error of the parser, and ends the process. `verbs` is said if the verb is unknown.
pub(crate) fn exit(error: &clap::Error, verbs: Option<String>) -> ! {
    let text = error.to_string();
    if let Some(verbs) = verbs.filter(|_| error.kind() == clap::error::ErrorKind::InvalidSubcommand) {
        crate::shared::terminal::write_error(&format!("{text}{verbs}\n"));
        std::process::exit(error.exit_code())
    }

    let Some((said, plain)) = NUMBER_ERRORS.iter().find(|(said, _)| error.use_stderr() && text.contains(said)) else {
        error.exit()
    };
    crate::shared::terminal::write_error(&text.replace(said, plain));
    std::process::exit(error.exit_code())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::CommandFactory;

    #[test]
    fn the_overview_fits_one_screen_and_leads_to_each_command() {
        let mut program = with_overview(crate::tree());
        let is_verb = |name: &str| {
            NOUNS.iter().any(|noun| program.find_subcommand(noun).unwrap().find_subcommand(name).is_some())
        };
        let names = program.get_subcommands().map(|command| command.get_name().to_owned());
        let expected: Vec<String> = names.filter(|name| name != "job" && !is_verb(name)).collect();

        let help = program.render_long_help().to_string();
        assert!(help.lines().count() <= 36 && help.lines().all(|line| line.chars().count() <= 80), "{help}");
        for name in expected {
            assert!(help.split([' ', ',', '\n']).any(|word| word == name), "`{name}` is missing:\n{help}");
        }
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
