//! Explains why a command could not run: from the error of the operating system or the exit code, and from the first
//! bytes of the program or script.

use super::program::{SEND_FILE, search, with_3};
use super::reach::may_read;
use crate::spawner::{ProcessSpec, RunAs};
use nix::errno::Errno;
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// How much of a file is read. Linux also reads this much of the first line.
const HEAD_BYTES: u64 = 256;
/// Programs whose first argument is a script.
const INTERPRETERS: [&str; 7] = ["sh", "bash", "dash", "zsh", "python", "perl", "ruby"];
/// The first bytes of programs for other systems, and of text that is not plain UTF-8.
const FOREIGN: [(&[u8], &str); 5] = [
    (b"MZ", "it is a Windows program; use a Linux build"),
    (b"\xcf\xfa\xed\xfe", "it is a macOS program; use a Linux build"),
    (b"\xca\xfe\xba\xbe", "it is a macOS program or a Java class file; use a Linux build"),
    (b"\xef\xbb\xbf", "it begins with a byte order mark, which hides its `#!` line; save it as UTF-8 without a BOM"),
    (b"\xff\xfe", "it is UTF-16 text; save it as UTF-8"),
];
/// The processors in the header of a Linux program, by the names that Rust gives them.
const PROCESSORS: [(u16, &str); 7] =
    [(3, "x86"), (21, "powerpc64"), (22, "s390x"), (40, "arm"), (62, "x86_64"), (183, "aarch64"), (243, "riscv64")];

/// A shell's exit code for a command that SIGPIPE has killed.
const BROKEN_PIPE: i32 = 141;
const BROKEN_PIPE_REASON: &str = "a command wrote to a pipe whose reader had stopped, as `head` and `grep -q` do. If that is \
    intended, read all the input, as `sed -n 1p` does, or put `set +o pipefail` before that line";

/// A started command, as far as an explanation needs it.
#[derive(Debug)]
pub(super) struct Command {
    program: PathBuf,
    argument: Option<String>,
    cwd: PathBuf,
    path: String,
    /// `None` for the user of the node.
    user: Option<RunAs>,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.program.display().fmt(f)
    }
}

/// How a command failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The system refused to start it, with this error number if there is one.
    Refused(Option<i32>),
    /// It ended with this exit code, which is not 0.
    ExitCode(i32),
}

/// The first line of a script.
struct FirstLine {
    interpreter: String,
    argument: String,
}

impl Command {
    pub(super) fn of(start: &ProcessSpec) -> Self {
        Self {
            program: start.program.clone(),
            argument: start.argv.get(1).cloned(),
            cwd: start.cwd.clone(),
            user: start.user.clone(),
            path: start.env.iter().find(|(key, _)| key == "PATH").map(|(_, value)| value.clone()).unwrap_or_default(),
        }
    }

    /// Returns what caused the failure and what to do, as far as that is known. Reads files.
    pub(super) fn explain(&self, failure: Failure) -> Option<String> {
        let errno = match failure {
            Failure::ExitCode(BROKEN_PIPE) => return Some(BROKEN_PIPE_REASON.to_owned()),
            Failure::ExitCode(code) => return self.exit_reason(code),
            Failure::Refused(errno) => errno,
        };
        // Without a number, the message already says what is wrong.
        let text = match Errno::from_raw(errno?) {
            Errno::ENOEXEC => return Some(self.wrong_format()),
            Errno::ENOENT => return Some(self.missing_interpreter()),
            Errno::EACCES => return Some(self.forbidden_interpreter()),
            Errno::E2BIG => {
                "the arguments and environment variables are too large in total; pass the data through `stdin` \
                or in a file"
            }
            Errno::ETXTBSY => "another process is still writing to the program file; try again when it has finished",
            Errno::EAGAIN => {
                "the node has too many processes; raise the limit (`ulimit -u`) or reduce the node's slots"
            }
            Errno::EMFILE | Errno::ENFILE => {
                "the node has too many open files; raise the limit (`ulimit -n`) or reduce the node's slots"
            }
            Errno::ENOMEM => "the node is out of memory; reduce its slots",
            _ => "check the node's log",
        };
        Some(text.to_owned())
    }

    fn wrong_format(&self) -> String {
        let head = head(&self.program, self.user.as_ref());
        if let Some((_, reason)) = FOREIGN.iter().find(|(start, _)| head.starts_with(start)) {
            return (*reason).to_owned();
        }
        let here = std::env::consts::ARCH;
        match processor(&head) {
            Some(other) if other != here => {
                format!("it was built for {other} processors, but the node is {here}; use a build for {here}")
            }
            Some(_) => "the program is damaged; copy it to the node again".to_owned(),
            None => format!(
                "it has no `#!` line; add one such as #!/bin/sh, or specify the interpreter: [\"sh\", \"{}\"]",
                self.program.display()
            ),
        }
    }

    fn missing_interpreter(&self) -> String {
        let head = head(&self.program, self.user.as_ref());
        let Some(line) = FirstLine::of(&head) else {
            return match processor(&head) {
                Some(_) => {
                    "the dynamic loader or C library that it requires is missing on the node; use a static build, or a build \
                     for the node's Linux distribution"
                        .to_owned()
                }
                None => "the program or the working directory was removed before the job started".to_owned(),
            };
        };
        if let Some(reason) = line.windows_line_end(&self.program) {
            return reason;
        }
        let interpreter = Path::new(&line.interpreter);
        let other = with_3(&line.interpreter).filter(|other| Path::new(other).exists());
        format!(
            "its `#!` line specifies the interpreter `{}`, which does not exist on the node; {}",
            interpreter.display(),
            other.map_or_else(|| "install it".to_owned(), |other| format!("change the line to use `{other}`"))
        )
    }

    fn forbidden_interpreter(&self) -> String {
        match FirstLine::of(&head(&self.program, self.user.as_ref())) {
            Some(line) => format!(
                "check the permissions of its interpreter `{}` and of the working directory",
                line.interpreter.escape_debug()
            ),
            None => "check the permissions of the program and the working directory".to_owned(),
        }
    }

    /// Returns why the program, or its script, could not run, if that is what the exit code means.
    fn exit_reason(&self, code: i32) -> Option<String> {
        let program_head = head(&self.program, self.user.as_ref());
        let line = FirstLine::of(&program_head);
        if let Some(reason) = line.as_ref().and_then(|line| line.windows_line_end(&self.program)) {
            return Some(reason);
        }
        if let Some(line) = line {
            // `env` ends with 127 if it does not find the program.
            let name = line.argument.split_whitespace().find(|word| !word.starts_with('-'))?;
            let is_missing = code == 127 && line.interpreter.ends_with("/env") && !self.has(name);
            return is_missing.then(|| {
                let other = with_3(name).filter(|other| self.has(other));
                let next_step =
                    other.map_or_else(|| "install it".to_owned(), |it| format!("change the line to use `{it}`"));
                format!(
                    "the `#!` line of `{}` specifies `{name}`, which is not installed; {next_step}",
                    self.program.display()
                )
            });
        }
        // Also `python3.12`.
        let name = self.program.file_name()?.to_str()?.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        let argument =
            self.argument.as_deref().filter(|argument| !argument.starts_with('-') && !argument.is_empty())?;
        if !INTERPRETERS.contains(&name) {
            return None;
        }
        let script = self.cwd.join(argument);
        if matches!(code, 2 | 127) && !script.exists() {
            return Some(format!("the script `{argument}` does not exist on the node; {SEND_FILE}"));
        }
        FirstLine::of(&head(&script, self.user.as_ref()))?.windows_line_end(&script)
    }

    fn has(&self, name: &str) -> bool {
        search(name, &self.path, &self.cwd).is_ok()
    }
}

impl FirstLine {
    /// Reads the `#!` line. Returns `None` if there is none.
    fn of(head: &[u8]) -> Option<Self> {
        let line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
        let line = String::from_utf8_lossy(line).trim_start_matches([' ', '\t']).to_owned();
        let (interpreter, argument) = line.split_once([' ', '\t']).unwrap_or((&line, ""));
        Some(Self { interpreter: interpreter.to_owned(), argument: argument.to_owned() })
    }

    fn windows_line_end(&self, file: &Path) -> Option<String> {
        let last = if self.argument.is_empty() { &self.interpreter } else { &self.argument };
        last.ends_with('\r').then(|| {
            let file = file.display();
            format!(
                "`{file}` has Windows line endings, so its `#!` line specifies `{}`; convert it with: sed -i 's/\\r$//' {file}",
                format!("{} {}", self.interpreter, self.argument).trim_matches(' ').escape_debug()
            )
        })
    }
}

/// Returns the first bytes of a file; none if the user of the job can't read it.
fn head(file: &Path, user: Option<&RunAs>) -> Vec<u8> {
    let mut head = Vec::new();
    // Opening a pipe could block.
    if file.is_file()
        && let Ok(file) = File::open(file)
        && user.is_none_or(|user| may_read(&file, user))
    {
        // Without the bytes there is no explanation, and the job's error is shown all the same.
        file.take(HEAD_BYTES).read_to_end(&mut head).ok();
    }
    head
}

/// Returns the processor that a Linux program was built for, or "other".
fn processor(head: &[u8]) -> Option<&'static str> {
    let bytes = [*head.get(18)?, *head.get(19)?];
    let machine = if head[5] == 2 { u16::from_be_bytes(bytes) } else { u16::from_le_bytes(bytes) };
    let known = PROCESSORS.iter().find(|(number, _)| *number == machine);
    head.starts_with(b"\x7fELF").then(|| known.map_or("other", |(_, name)| name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A program file with this content, and the explanation of a failure.
    fn explain(content: &[u8], failure: Failure) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("run");
        std::fs::write(&program, content).unwrap();
        let command = Command {
            program,
            argument: None,
            cwd: folder.path().to_owned(),
            user: None,
            path: "/usr/bin:/bin".to_owned(),
        };
        command.explain(failure)
    }

    #[test]
    fn errors_of_the_system_are_explained_by_the_file() {
        let elf = |machine: u8| [&b"\x7fELF\x02\x01"[..], &[0; 12], &[machine, 0]].concat();
        let (no_entry, no_exec) = (Errno::ENOENT as i32, Errno::ENOEXEC as i32);
        for (content, errno, expected) in [
            (&b"#!/bin/bash\r\necho"[..], no_entry, r"Windows line endings, so its `#!` line specifies `/bin/bash\r`"),
            (
                b"#! /no/such/ruby -w\n",
                no_entry,
                "the interpreter `/no/such/ruby`, which does not exist on the node; install",
            ),
            (&elf(62), no_entry, "C library"),
            (&elf(22), no_exec, "built for s390x processors"),
            (b"echo hello\n", no_exec, "#!/bin/sh"),
            (b"\xef\xbb\xbf#!/bin/sh\n", no_exec, "byte order mark"),
            (b"MZ\x90", no_exec, "a Windows program"),
            (b"", no_exec, "#!/bin/sh"),
        ] {
            let reason = explain(content, Failure::Refused(Some(errno))).unwrap();
            assert!(reason.contains(expected), "{expected}: {reason}");
        }
    }

    #[test]
    fn exit_codes_are_explained_if_the_script_could_not_run() {
        let reason = |content: &str, code| explain(content.as_bytes(), Failure::ExitCode(code));
        let windows = reason("#!/usr/bin/env bash\r\n", 127).unwrap();
        assert!(windows.contains(r"specifies `/usr/bin/env bash\r`; convert it"), "{windows}");
        let missing = reason("#!/usr/bin/env no-such-python\n", 127).unwrap();
        assert!(missing.contains("`no-such-python`, which is not installed"), "{missing}");
        assert_eq!(reason("#!/usr/bin/env sh\nexit 127\n", 127), None);
        assert_eq!(reason("#!/bin/sh\nexit 3\n", 3), None);
    }
}
