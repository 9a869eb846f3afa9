//! Finds the arguments of a command that a program will treat as code.

/// The programs whose first argument that is no option is code, or the name of a file with code.
const INTERPRETERS: [&str; 14] =
    ["sh", "bash", "dash", "zsh", "ksh", "ash", "fish", "pwsh", "python", "perl", "ruby", "node", "php", "awk"];
/// The programs that may take any argument as code, or start it as a program.
pub const TAKE_ANY_CODE: [&str; 7] = ["ssh", "su", "eval", "psql", "mysql", "mariadb", "sqlite"];
/// The programs that start another one.
const WRAPPERS: [&str; 7] = ["env", "sudo", "nice", "nohup", "timeout", "xargs", "exec"];

/// Returns for each position in a command, and for the one after it, whether an argument there would be a program or code.
#[must_use]
pub fn code_positions(command: &[String]) -> Vec<bool> {
    // Whether an earlier word is such a program, and still waits for its code.
    let mut takes_any_code = false;
    let mut interpreter_waits = false;
    let mut wrapper_waits = false;

    let mut positions = vec![true];
    for word in command {
        let file = word.rsplit('/').next().unwrap_or_default();
        let program = file.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        // The value of `-o` is the only one that shells commonly get before their code.
        let is_option = word.starts_with(['-', '+']) || word.contains('=') || word == "pipefail";
        let is_setting = is_option || word.contains("${{") || word.starts_with(|c: char| c.is_ascii_digit());

        takes_any_code |= TAKE_ANY_CODE.contains(&program);
        interpreter_waits = interpreter_waits && is_option || INTERPRETERS.contains(&program);
        wrapper_waits = wrapper_waits && is_setting || WRAPPERS.contains(&program);
        positions.push(takes_any_code || interpreter_waits || wrapper_waits);
    }
    positions
}
