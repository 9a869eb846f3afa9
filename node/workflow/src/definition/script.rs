//! The field `run`: which program gets the script, and with which options.
//!
//! The result is a plain command, so a worker needs to know nothing of scripts, and an image needs nothing of Relais.

use super::shell_code::{code_of, has_pipe, tests_early_exit};
use super::step_fields::{SHELLS, StepFields};
use relais_protocol::feature::Feature;
use relais_spec::json::Json;

/// The programs that take `-eu -c`.
const POSIX_SHELLS: [&str; 7] = ["sh", "dash", "ash", "bash", "ksh", "mksh", "zsh"];
/// Unlike `sh`, bash goes on after a failure in `$(…)`. Versions before 4.4 lack the option against that. This text has no line
/// break, so that errors name the right lines.
const BASH_PRELUDE: &str = "shopt -s inherit_errexit 2>/dev/null || :; ";
/// Without `command`, an unknown option would end the shell.
const TRY_PIPEFAIL: &str = "command set -o pipefail 2>/dev/null";
/// If `sh` lacks `pipefail`, Bash runs the script in the first argument. Its options make it behave like `sh`.
const OR_BASH: &str = r#"{ command -v bash >/dev/null && exec bash --posix -O xpg_echo -euo pipefail -c "$1" sh; echo 'relais: this script has a pipe, but this sh lacks pipefail, so a failure inside it would go unnoticed; install bash, or set `shell: sh` to accept that' >&2; exit 2; }"#;
/// These two write their first argument to a file, and give that file to the command in the other arguments.
const IN_PRIVATE_FOLDER: &str = r#"printf %s "$1" > .relais-script; shift; exec "$@" ./.relais-script"#;
const IN_TEMPORARY_FILE: &str = r#"relais_script=$(mktemp); trap 'rm -f "$relais_script"' EXIT; trap : TERM; printf %s "$1" > "$relais_script"; shift; "$@" "$relais_script""#;

/// The script of a step.
#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) text: String,
    /// The field `shell` of the step or of the defaults.
    shell: Option<String>,
    /// The words after `#!`; empty without such a line.
    first_line: Vec<String>,
    has_private_folder: bool,
}

impl Script {
    pub(super) fn read(run: &Json, own: &StepFields, defaults: &StepFields) -> Self {
        let text = run.as_str().unwrap_or_default().into_owned();
        let shell = if own.shell.is_given() { &own.shell } else { &defaults.shell };
        Self {
            shell: shell.as_str().map(String::from),
            first_line: first_line(&text),
            has_private_folder: !own.job.cwd.is_given() && !defaults.job.cwd.is_given(),
            text,
        }
    }

    /// Returns whether it begins with `#!` and a program.
    pub(crate) fn has_first_line(&self) -> bool {
        !self.first_line.is_empty()
    }

    /// Returns the name of the program that runs it, without folder and version.
    pub(crate) fn program(&self) -> &str {
        let programs = self.first_line.iter().filter(|word| !word.starts_with('-') && !word.contains('='));
        let named = programs.map(|path| program_name(path)).find(|name| !["env", "busybox"].contains(name));
        named.or(self.shell.as_deref()).unwrap_or("sh")
    }

    /// Returns whether the field `shell` names the program that runs it.
    pub(crate) fn follows_shell(&self) -> bool {
        self.shell.as_deref() == Some(self.program())
    }

    fn is_for_posix_shell(&self) -> bool {
        POSIX_SHELLS.contains(&self.program())
    }

    pub(crate) fn is_for_plain_sh(&self) -> bool {
        ["sh", "dash", "ash"].contains(&self.program())
    }

    /// Returns whether `pipefail` could change the outcome of a condition, and the author hasn't decided about it.
    pub(crate) fn would_misread_pipe(&self) -> bool {
        let code = code_of(&self.text);
        self.is_for_posix_shell()
            && !self.follows_shell()
            && !code.contains("pipefail")
            && code.lines().any(tests_early_exit)
    }

    /// Returns the command that runs it under these rules of the cluster.
    pub(super) fn command(&self, rules: u16) -> Json {
        let first_line = self.first_line.iter().map(String::as_str);
        if self.has_first_line() && !self.is_for_posix_shell() {
            // A file is the only way to give a script to any program, and leaves stdin to the step.
            let starter = if self.has_private_folder { IN_PRIVATE_FOLDER } else { IN_TEMPORARY_FILE };
            let words = ["sh", "-eu", "-c", starter, "sh", self.text.trim_start()];
            return Json::list(words.into_iter().chain(first_line).map(Json::from));
        }

        let program = self.program();
        if program == "python" {
            return Json::list(["python3", "-c", self.text.as_str()].map(Json::from));
        }

        // A lone `-` would end the options before ours.
        let mut words: Vec<&str> = first_line.filter(|word| !["-", "--"].contains(word)).collect();
        if words.is_empty() {
            words.push(program);
        }
        let code = code_of(&self.text);
        let checks_pipes =
            Feature::SafeSteps.is_in(rules) && !self.would_misread_pipe() || program == "bash" && self.follows_shell();
        let has_pipefail = checks_pipes && !self.is_for_plain_sh();
        words.extend(if has_pipefail { &["-euo", "pipefail"][..] } else { &["-eu"] });

        let may_have_pipe = checks_pipes
            && !self.follows_shell()
            && (self.text.replace("||", "").contains('|') || code.contains("pipefail"));
        let (prelude, arguments) = match program {
            "bash" => (BASH_PRELUDE.to_owned(), None),
            _ if has_pipefail || !may_have_pipe => (String::new(), None),
            _ if has_pipe(&code) || code.contains("pipefail") => {
                (format!("{TRY_PIPEFAIL} || {OR_BASH}; set --; "), Some(["sh", &self.text]))
            }
            // The bar is probably data, which is no reason to reject the shell.
            _ => (format!("{TRY_PIPEFAIL} || :; "), None),
        };
        let text = format!("{prelude}{}", self.text);
        Json::list(
            words.into_iter().chain(["-c", text.as_str()]).chain(arguments.into_iter().flatten()).map(Json::from),
        )
    }
}

fn program_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default().trim_end_matches(|c: char| c.is_ascii_digit() || c == '.')
}

fn first_line(text: &str) -> Vec<String> {
    let line = text.trim_start().strip_prefix("#!").and_then(|rest| rest.lines().next()).unwrap_or_default();
    let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
    let mut words: Vec<String> = words.map(str::to_owned).collect();

    // `#!!! Take care` is a comment.
    if !words.first().is_some_and(|word| word.contains('/') || SHELLS.contains(&program_name(word))) {
        return Vec::new();
    }
    // The line is split already, and not every `env` has this option.
    if matches!(&words[..], [program, option, ..] if program_name(program) == "env" && option == "-S") {
        words.remove(1);
    }
    words
}
