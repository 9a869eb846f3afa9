//! Commands as people from similar programs type them.
//!
//! Where a name can mean only one thing, it is an alias. Otherwise the error has the right command.

use crate::shared::failure::Failure;
use crate::shared::verbs;
use clap::Command;
use std::ffi::OsString;

/// The first word of a line, and the words that replace it.
const ALIASES: [(&str, &[&str]); 13] = [
    ("status", &["cluster", "status"]),
    ("info", &["cluster", "status"]),
    ("ps", &["jobs"]),
    ("ls", &["jobs"]),
    ("list", &["jobs"]),
    ("inspect", &["job"]),
    ("show", &["job"]),
    ("describe", &["job"]),
    ("log", &["logs"]),
    ("kill", &["cancel"]),
    ("rm", &["delete"]),
    ("remove", &["delete"]),
    ("version", &["--version"]),
];

const SUBMIT_HINT: &str = "`relais submit --follow -- COMMAND` runs a command on the cluster and prints its output";

/// Commands that could mean several things, with the right command for each.
const HINTS: [(&[&str], &str); 9] = [
    (&["validate", "lint"], "`relais check` validates YAML files"),
    (&["exec"], SUBMIT_HINT),
    (
        &["stop"],
        "`relais cancel ID` stops a job; `relais node drain NAME` takes a node out of service; SIGTERM shuts a node down",
    ),
    (&["restart"], "`relais retry ID` runs a job again"),
    (
        &["pause", "resume"],
        "use `relais queues pause NAME` or `relais schedules pause NAME`; to resume, replace `pause` with `resume`",
    ),
    (&["drain", "undrain"], "use `relais node drain NAME` or `relais node undrain NAME`"),
    (&["join"], "`relais start --join ADDRESS --token TOKEN` adds this machine to a cluster"),
    (&["server", "agent", "up"], "`relais start` runs a node; `relais dev` runs a whole cluster on this machine"),
    (
        &["cron", "crontab"],
        "`relais schedules set NAME --cron EXPRESSION -- COMMAND` runs a job on a schedule; `relais import crontab` converts \
         an existing crontab",
    ),
];

/// Replaces an alias at the beginning of the line, and moves `--context` behind the command. `words` begins with the name
/// of this program.
///
/// # Errors
/// If the command does not exist, but something similar does.
pub(crate) fn translate(tree: &Command, mut words: Vec<OsString>) -> Result<Vec<OsString>, Failure> {
    let context = take_context(&mut words);
    put_noun_first(&mut words);
    if let Some(plural) = meant_plural(tree, &words) {
        words[1] = plural.into();
    }

    let mut words = replace_alias(words)?;
    check_verb(tree, &words)?;
    add_missing_list(tree, &mut words);
    if !context.is_empty() {
        words.splice(2..2, context);
    }
    Ok(words)
}

/// Other programs have the verb first, as in `get runs` and `delete secret NAME`.
fn put_noun_first(words: &mut [OsString]) {
    let word = |at: usize| words.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    if !verbs::is_common_verb(word(1)) || !verbs::is_noun(word(2)) {
        return;
    }

    let names_none = words.len() == 3 || word(3).starts_with('-');
    if word(1) == "get" && names_none {
        words[1] = "list".into();
    }
    // `run list` would start a workflow.
    if words[2] == "run" {
        words[2] = "runs".into();
    }
    words.swap(1, 2);
}

/// `job ID` shows a job, and `run NAME` starts a workflow. With a verb, they are the singular of `jobs` and `runs`.
fn meant_plural(tree: &Command, words: &[OsString]) -> Option<&'static str> {
    let plural = match words.get(1)?.to_str()? {
        "job" => "jobs",
        "run" => "runs",
        _ => return None,
    };
    let Some(second) = words.get(2) else { return (plural == "jobs").then_some(plural) };
    tree.find_subcommand(plural)?.find_subcommand(second)?;

    // A workflow can have the name of a verb, and `run NAME` is the usual way to start it.
    let fits_shortcut = plural == "runs" && tree.clone().try_get_matches_from(words).is_ok();
    (!fits_shortcut).then_some(plural)
}

/// Suggests the right verb where spelling is no guide, as for `schedules run`.
fn check_verb(tree: &Command, words: &[OsString]) -> Result<(), Failure> {
    let word = |at: usize| words.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    let (noun, typed) = (word(1), word(2));
    match tree.find_subcommand(noun).and_then(|command| verbs::meant_verb(command, typed)) {
        Some(verb) => Err(Failure::Usage(format!("there is no command `{noun} {typed}`; use `relais {noun} {verb}`"))),
        None => Ok(()),
    }
}

/// A noun without a verb lists, so `alerts --queue etl` means `alerts list --queue etl`.
fn add_missing_list(tree: &Command, words: &mut Vec<OsString>) {
    let word = |at: usize| words.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    let list = tree.find_subcommand(word(1)).and_then(|noun| Some((noun, noun.find_subcommand("list")?)));
    let Some(((noun, list), option)) = list.zip(word(2).strip_prefix("--")) else { return };

    let name = option.split('=').next();
    let takes_it = |command: &Command| command.get_arguments().any(|known| known.get_long() == name);
    if takes_it(list) && !takes_it(noun) {
        words.insert(2, "list".into());
    }
}

/// Takes `--context NAME` away that is typed before the command. All options of a command follow it.
fn take_context(words: &mut Vec<OsString>) -> Vec<OsString> {
    let first = words.get(1).and_then(|word| word.to_str()).unwrap_or_default();
    let count = if first == "--context" { 2 } else { usize::from(first.starts_with("--context=")) };
    // Without a command there is nothing that they could follow.
    if words.len() > 1 + count { words.drain(1..=count).collect() } else { Vec::new() }
}

fn replace_alias(mut words: Vec<OsString>) -> Result<Vec<OsString>, Failure> {
    let typed = words.get(1..).unwrap_or_default();
    let first = typed.first().and_then(|word| word.to_str()).unwrap_or_default();
    if let Some((_, command)) = ALIASES.iter().find(|(alias, _)| *alias == first) {
        words.splice(1..2, command.iter().map(OsString::from));
        return Ok(words);
    }

    if first == "run" && typed.iter().any(|word| word == "--") {
        return Err(Failure::Usage(format!("`run` starts a workflow; {SUBMIT_HINT}")));
    }
    match HINTS.iter().find(|(names, _)| names.contains(&first)) {
        Some((_, hint)) => Err(Failure::Usage(format!("there is no command `{first}`; {hint}"))),
        None => Ok(words),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree;

    fn translated(line: &str) -> Result<String, String> {
        let words = std::iter::once("relais").chain(line.split_whitespace()).map(OsString::from).collect();
        let text =
            |words: Vec<OsString>| words[1..].iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
        translate(&tree(), words).map(text).map_err(|failure| failure.to_string())
    }

    #[test]
    fn a_guessed_verb_gets_a_hint() {
        for (line, hint) in [
            ("schedules run nightly", "`relais schedules trigger`"),
            ("schedule start nightly", "`relais schedule trigger`"),
            ("workflows start orders", "`relais workflows run`"),
            ("runs continue last", "`relais runs retry`"),
        ] {
            assert!(translated(line).unwrap_err().contains(hint), "{line}");
        }
        assert!(translated("jobs start last").is_ok());
    }

    #[test]
    fn aliases_stand_for_commands_that_exist() {
        for (alias, command) in ALIASES {
            let arguments = if matches!(command[0], "job" | "cancel" | "logs" | "delete") { " last" } else { "" };
            let line = translated(&format!("{alias}{arguments}")).expect("an alias");
            assert_eq!(line, format!("{}{arguments}", command.join(" ")));
            let words = std::iter::once("relais").chain(line.split_whitespace());
            if let Err(error) = tree().try_get_matches_from(words) {
                assert_eq!(error.kind(), clap::error::ErrorKind::DisplayVersion, "`relais {line}`: {error}");
            }
        }
        for (line, expected) in [
            ("job cancel last", "jobs cancel last"),
            ("job last", "job last"),
            ("get runs -o json", "runs list -o json"),
            ("list run", "runs list"),
            ("delete secret db", "secret delete db"),
            ("show job last", "jobs show last"),
            ("run show last", "runs show last"),
            ("run list --state failed", "runs list --state failed"),
            ("run history -p day=1 --wait", "run history -p day=1 --wait"),
            ("alerts --workflow orders", "alerts list --workflow orders"),
            ("alerts --addr a:1 show 5f0c", "alerts --addr a:1 show 5f0c"),
            ("runs --workflow=orders", "runs --workflow=orders"),
            ("submit -- ps", "submit -- ps"),
            ("", ""),
            ("--context prod ps -o json", "jobs --context prod -o json"),
            ("--context=prod status", "cluster --context=prod status"),
            ("--context prod", "--context prod"),
        ] {
            assert_eq!(translated(line).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn real_commands_are_never_replaced() {
        let commands = tree();
        let names: Vec<&str> = commands.get_subcommands().map(clap::Command::get_name).collect();
        let short = ALIASES.iter().map(|(alias, _)| *alias);
        for name in short.chain(HINTS.iter().flat_map(|(names, _)| names.iter().copied())) {
            assert!(!names.contains(&name), "{name}");
        }
        let error = translated("run -- echo hello").expect_err("an error");
        assert!(error.starts_with("`run` starts a workflow; `relais submit --follow -- COMMAND` runs"), "{error}");
    }
}
