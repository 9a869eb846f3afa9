//! Checks the field `shell`, and warns of scripts that can succeed although their work has failed.

use super::shell_code::code_of;
use crate::definition::Step;
use crate::definition::step_fields::{SHELLS, StepFields};
use crate::names::unknown;
use relais_spec::Warning;
use relais_spec::fields::{FieldErrors, push};

/// What a plain `sh` does not know: anywhere in the code, at the start of a command, and as a variable.
const BASH_SYMBOLS: [&str; 9] = ["[[ ", "<<<", "&>", "|&", "<(", ">(", "=(", "$'", "pipefail"];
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

pub(super) fn warning(step: &Step) -> Option<Warning> {
    let script = step.script().filter(|script| script.is_for_posix_shell() && !script.follows_shell())?;
    let code = code_of(&script.text);
    let is_plain_sh = ["sh", "dash", "ash"].contains(&script.program());
    let advice = match (script.has_first_line(), is_plain_sh) {
        (false, _) => "add `shell: bash`, or silence this warning with `shell: sh`",
        (true, true) => "replace the `#!` line with `shell: bash`, or silence this warning with `shell: sh`",
        (true, false) => "add `set -o pipefail` to the script, or silence this warning with `set +o pipefail`",
    };
    let mentions_pipefail = code.contains("pipefail")
        || script.has_first_line() && script.text.trim_start().lines().take(1).any(|line| line.contains("pipefail"));

    let trouble = if is_plain_sh && let Some(syntax) = bash_syntax(&code) {
        format!("`{}` is bash syntax, but this script runs in `sh`, which may silently misinterpret it", syntax.trim())
    } else if has_pipe(&code) && !mentions_pipefail {
        "if a command before a pipe (`|`) fails, this step still succeeds".to_owned()
    } else {
        return None;
    };
    Some(Warning::new(&format!("/steps/{}/run", step.name), format!("{trouble}; {advice}")))
}

fn has_pipe(code: &str) -> bool {
    let spaced =
        code.replace("||", " ").replace(">|", " ").replace(";;", " ;; ").replace(')', " ) ").replace("esac", "esac ");

    // In the patterns of a `case`, a bar means "or".
    let mut is_in_pattern = false;
    let mut last_two = ["", ""];
    for word in spaced.split_whitespace() {
        match word {
            "in" if last_two[0] == "case" => is_in_pattern = true,
            ";;" => is_in_pattern = true,
            ")" | "esac" => is_in_pattern = false,
            _ if word.contains('|') && !is_in_pattern => return true,
            _ => {}
        }
        last_two = [last_two[1], word];
    }
    false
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
