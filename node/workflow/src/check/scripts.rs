//! Checks the field `shell`, and rejects Bash syntax in a script that `sh` would misread.

use crate::definition::Step;
use crate::definition::shell_code::{code_of, has_pipe, tests_early_exit};
use crate::definition::step_fields::{SHELLS, StepFields};
use crate::names::unknown;
use relais_spec::fields::{FieldErrors, push};

/// What a plain `sh` does not know: anywhere in the code, at the start of a command, and as a variable.
const BASH_SYMBOLS: [&str; 8] = ["[[ ", "<<<", "&>", "|&", "<(", ">(", "=(", "$'"];
const BASH_COMMANDS: [&str; 11] = [
    "((",
    "for ((",
    "source ",
    "function ",
    "declare ",
    "shopt ",
    "pushd ",
    "let ",
    "mapfile ",
    "readarray ",
    "echo -e ",
];
const BASH_VARIABLES: [&str; 3] = ["$RANDOM", "$BASH_", "$PIPESTATUS"];
/// A command follows each of these words.
const KEYWORDS: [&str; 9] = ["if", "then", "elif", "else", "while", "until", "do", "!", "{"];

/// Checks `shell` among the fields of a step or of the defaults.
pub(super) fn check_name_of_shell(fields: &StepFields, pointer: &str, errors: &mut FieldErrors) {
    let Some(shell) = fields.shell.given_json() else { return };
    let name = shell.as_str().unwrap_or(shell.text().into());
    if !SHELLS.contains(&&*name) {
        let why =
            format!("{} (to use another interpreter, start the script with `#!`)", unknown("shell", &name, SHELLS));
        push(errors, &format!("{pointer}/shell"), &why);
    }
}

pub(super) fn check(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    check_syntax(step, pointer, errors);
    check_pipes(step, pointer, errors);
    if !step.own.shell.is_given() {
        return;
    }
    let why = match step.script() {
        None => "is only valid in a step with `run`; remove it".to_owned(),
        Some(script) if script.has_first_line() && !script.follows_shell() => {
            format!(
                "the script's `#!` line already specifies `{:.80}`; remove either that line or `shell`",
                script.program()
            )
        }
        Some(_) => return check_name_of_shell(&step.own, pointer, errors),
    };
    push(errors, &format!("{pointer}/shell"), &why);
}

/// Such a script runs without `pipefail`, which is only safe if it has no other pipes.
fn check_pipes(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let Some(script) = step.script().filter(|script| script.would_misread_pipe()) else { return };
    let code = code_of(&script.text);
    if has_pipe(&code.lines().filter(|line| !tests_early_exit(line)).collect::<Vec<_>>().join("\n")) {
        let why = "this script's pipes need `pipefail`, but that can turn a match of `| grep -q` or `| head` into a false \
            condition; use `| grep -c PATTERN >/dev/null`, which reads all its input, or decide with `set -o pipefail` or \
            `set +o pipefail`";
        push(errors, &format!("{pointer}/run"), why);
    }
}

fn check_syntax(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let Some(script) = step.script().filter(|script| script.is_for_plain_sh() && !script.follows_shell()) else {
        return;
    };
    let Some(syntax) = bash_syntax(&code_of(&script.text)) else { return };

    let change = if script.has_first_line() { "replace the `#!` line with" } else { "add" };
    let why = format!(
        "`{}` is Bash syntax, but this script runs in `sh`, which may silently misread it; {change} `shell: bash`, or \
         `shell: sh` if the script is right as it is",
        syntax.trim()
    );
    push(errors, &format!("{pointer}/run"), &why);
}

/// Returns a piece of syntax in the code that needs bash.
fn bash_syntax(code: &str) -> Option<&'static str> {
    let anywhere = BASH_SYMBOLS.into_iter().chain(BASH_VARIABLES).find(|symbol| code.contains(symbol));
    anywhere
        .or_else(|| code.split(['\n', ';', '&', '|']).find_map(bash_command))
        .or_else(|| code.split("${").skip(1).find_map(bash_expansion))
        .or_else(|| code.replace("${", "").split('{').skip(1).find_map(bash_braces))
}

fn bash_command(text: &str) -> Option<&'static str> {
    let command = text.split_whitespace().skip_while(|word| KEYWORDS.contains(word)).collect::<Vec<_>>().join(" ");
    if (command.starts_with("[ ") || command.starts_with("test ")) && command.contains(" == ") {
        return Some("==");
    }
    BASH_COMMANDS.into_iter().find(|start| command.starts_with(start))
}

/// Looks at the text after `${`.
fn bash_expansion(text: &str) -> Option<&'static str> {
    match text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_').as_bytes() {
        [b'[', ..] => Some("${name[…]}"),
        [b'/', ..] => Some("${name/…}"),
        [b'^', ..] => Some("${name^^}"),
        [b',', ..] => Some("${name,,}"),
        [b':', b'0'..=b'9' | b' ' | b':', ..] => Some("${name:offset}"),
        _ => None,
    }
}

/// Looks at the text after `{`.
fn bash_braces(text: &str) -> Option<&'static str> {
    match text.split_once('}')?.0 {
        inner if inner.contains(char::is_whitespace) => None,
        inner if inner.contains("..") => Some("{1..9}"),
        inner => inner.contains(',').then_some("{a,b}"),
    }
}
