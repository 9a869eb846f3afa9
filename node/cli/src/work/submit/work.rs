//! What to run: a command, a script, or the jobs of a file. `relais submit` and `relais schedules set` share it.

use super::files::JobFiles;
use super::input::Input;
use super::spec::JobOptions;
use crate::alerting::alerts::AlertOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::shell::quoted;
use serde_json::Value;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The extensions of job files.
const JOB_EXTENSIONS: [&str; 6] = ["json", "ndjson", "jsonl", "yaml", "yml", "toml"];

/// A command, a script or job files.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(mut_args = crate::shared::help::under_heading)]
pub(crate) struct Work {
    #[command(flatten)]
    spec: JobOptions,
    /// With a command, upload this file or directory to the job's directory. Without a command, read jobs from this JSON,
    /// NDJSON, YAML or TOML file, or from standard input with `-`. Can be repeated
    #[arg(short, long, value_name = "FILE[:REMOTE]")]
    file: Vec<PathBuf>,
    /// A local script to upload and run, followed by its arguments. Alternatively, use `--` followed by a command, which
    /// runs on the node without a shell
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl Work {
    /// Reads all files and returns the job specs.
    ///
    /// # Errors
    /// If there is nothing to run, or a file can't be read.
    pub(crate) fn read(&self) -> Result<Input, Failure> {
        let typed: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
        self.read_as_typed(&typed)
    }

    /// Reads the only job, for a schedule.
    ///
    /// # Errors
    /// See [`Work::read`]. Also if there are several jobs.
    pub(crate) fn read_one(&self) -> Result<Value, Failure> {
        match self.read()? {
            Input::One(job) => serde_json::from_str(&job).map_err(|error| Failure::Usage(error.to_string())),
            Input::Many(jobs) => {
                Err(Failure::Usage(format!("found {} jobs, but a schedule must have exactly one", jobs.len())))
            }
        }
    }

    /// Returns whether there is a command or a script.
    pub(crate) fn has_command(&self) -> bool {
        !self.command.is_empty()
    }

    pub(crate) fn has_image(&self) -> bool {
        self.spec.image.is_some()
    }

    pub(crate) fn has_files(&self) -> bool {
        !self.file.is_empty()
    }

    /// Takes out the options for alerts, which a schedule has itself.
    pub(crate) fn take_alert(&mut self) -> AlertOptions {
        std::mem::take(&mut self.spec.alert)
    }

    /// Reads the changes to the job of a schedule. Unlike a new job, they need no command.
    ///
    /// # Errors
    /// See [`Work::read_one`].
    pub(crate) fn read_changes(&self) -> Result<Value, Failure> {
        if !self.command.is_empty() || !self.file.is_empty() {
            return self.read_one();
        }
        let mut job = self.spec.to_json(&[])?;
        job["payload"].as_object_mut().map(|payload| payload.remove("command"));
        if let Some(fields) = job.as_object_mut() {
            fields.retain(|name, value| name != "kind" && *value != serde_json::json!({}));
        }
        Ok(job)
    }

    /// Returns how a local time for `--at` was understood.
    pub(super) fn start_time(&self) -> Option<&str> {
        self.spec.start_time()
    }

    /// Returns true if this program's standard input is the job file, or the standard input of the command.
    pub(super) fn reads_stdin(&self) -> bool {
        self.spec.reads_stdin() || (self.command.is_empty() && self.file.iter().any(|file| file == Path::new("-")))
    }

    /// Like [`Work::read`]. `typed` are the arguments of this program: only they show whether there was a `--`.
    fn read_as_typed(&self, typed: &[String]) -> Result<Input, Failure> {
        // With --file, a job file was probably meant, and must not be taken for a file that travels.
        if self.command.is_empty() && self.file.is_empty() && self.spec.image.is_some() {
            return Ok(Input::One(self.spec.to_json(&[])?.to_string()));
        }

        let Some(program) = self.command.first() else { return self.read_job_files() };
        let before = &typed[..typed.len().saturating_sub(self.command.len())];
        let mut files = JobFiles::default();
        self.file.iter().try_for_each(|file| files.add(file))?;
        let mut command = self.command.clone();
        if before.last().is_some_and(|word| word == "--") {
            if let [line] = command.as_slice()
                && is_shell_line(line)
            {
                let corrected = line_of(before, &["sh", "-c", line]);
                let text = format!(
                    "commands run without a shell, so this whole string is treated as the program name; did you \
                    mean: {corrected}"
                );
                tell!("relais: warning: {}", one_line(&text));
            }
        } else {
            command[0] = script(Path::new(program), &mut files, before, &self.command)?;
        }
        let mut job = self.spec.to_json(&command)?;
        files.warnings().for_each(|warning| tell!("relais: warning: {}", one_line(warning)));
        if let Some(files) = files.into_json() {
            job["files"] = files;
        }
        Ok(Input::One(job.to_string()))
    }

    fn read_job_files(&self) -> Result<Input, Failure> {
        if self.file.is_empty() {
            return Err(Failure::Usage(
                "nothing to run; specify a command after `--`, a script, or a job file with --file, such as `relais submit -- \
                 echo hello` or `relais submit --file job.yaml`"
                    .to_owned(),
            ));
        }
        if self.spec != JobOptions::default() {
            return Err(Failure::Usage(
                "job options can't be combined with a job file; set them in the file, or add a command after `--`"
                    .to_owned(),
            ));
        }
        let mut inputs = Vec::new();
        for file in &self.file {
            inputs.push(Input::read(file).map_err(|failure| with_command_hint(failure, file))?);
        }
        match <[Input; 1]>::try_from(inputs) {
            Ok([input]) => Ok(input),
            Err(inputs) => Ok(Input::Many(inputs.into_iter().flat_map(Input::into_jobs).collect())),
        }
    }
}

/// If the file does not look like a job file, the user may have forgotten the command.
fn with_command_hint(failure: Failure, file: &Path) -> Failure {
    let extension = file.extension().and_then(|extension| extension.to_str());
    match (failure, extension) {
        (Failure::Usage(text), Some(extension)) if !JOB_EXTENSIONS.contains(&extension) && file.exists() => {
            let name = quoted(&file.to_string_lossy());
            Failure::Usage(format!("{text}; to send this file with a command: relais submit --file {name} -- COMMAND"))
        }
        (failure, _) => failure,
    }
}

/// Adds the script to the files. Returns its name for the command.
fn script(path: &Path, files: &mut JobFiles, before: &[String], command: &[String]) -> Result<String, Failure> {
    let name = path.display();
    let corrected = |separator| {
        let command = command.iter().map(String::as_str);
        line_of(before, &std::iter::once(separator).chain(command).collect::<Vec<_>>())
    };
    if !path.is_file() {
        let line = corrected("--");
        return Err(Failure::Usage(format!(
            "there is no local script `{name}`; to run a command that is installed on the node, put `--` before it: {line}"
        )));
    }
    if path.extension().and_then(|extension| extension.to_str()).is_some_and(|known| JOB_EXTENSIONS.contains(&known)) {
        return Err(Failure::Usage(format!("{name} is a job file, not a script; use {}", corrected("--file"))));
    }
    let mut start = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(256).read_to_end(&mut start));
    read.map_err(|error| Failure::Usage(format!("can't read {name}: {error}; specify a readable script")))?;
    let first_line = start.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if start.starts_with(b"#!") && first_line.ends_with(b"\r") {
        return Err(Failure::Usage(format!(
            "{name} has Windows line endings, so Linux can't run it; save it with Unix line endings"
        )));
    }
    if !start.starts_with(b"#!") && !start.starts_with(b"\x7fELF") {
        return Err(Failure::Usage(format!(
            "{name} has no shebang line; start it with a line such as `#!/bin/sh`, or specify the interpreter: relais submit \
             --file {0} -- sh {0}",
            quoted(&name.to_string())
        )));
    }
    let remote = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    files.add_program(path, &remote)?;
    Ok(format!("./{remote}"))
}

/// Returns true if the text looks like a line for a shell, not like the name of a program.
fn is_shell_line(text: &str) -> bool {
    text.contains(|c: char| c.is_whitespace() || "|&;<>$`*?".contains(c))
}

/// Returns the line with which the user would have typed these words. The first one is the name of this program.
fn line_of(before: &[String], after: &[&str]) -> String {
    let words = before.iter().skip(1).map(String::as_str).chain(after.iter().copied());
    words.fold("relais".to_owned(), |line, word| format!("{line} {}", quoted(word)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use serde_json::json;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        work: Work,
    }

    fn read(words: &[&str]) -> Result<Value, String> {
        let words: Vec<String> = ["relais"].iter().chain(words).map(|word| (*word).to_owned()).collect();
        let line = Line::try_parse_from(&words).map_err(|error| error.to_string())?;
        match line.work.read_as_typed(&words).map_err(|error| error.to_string())? {
            Input::One(job) => Ok(serde_json::from_str(&job).expect("JSON")),
            Input::Many(jobs) => Ok(json!(jobs)),
        }
    }

    #[test]
    fn scripts_are_sent_and_run_with_all_that_follows() {
        let folder = tempfile::tempdir().expect("a folder");
        let script = folder.path().join("back up.sh");
        std::fs::write(&script, "#!/bin/sh\necho $1\n").expect("a file");
        let path = script.to_str().expect("text");
        let job = read(&["--queue", "q", path, "--queue", "x", "--", "-f"]).expect("a job");
        assert_eq!(job["payload"], json!({"command": ["./back up.sh", "--queue", "x", "--", "-f"]}));
        assert_eq!(job["queue"], "q");
        assert_eq!(job["files"], json!([{"path": "back up.sh", "mode": "0755", "content": "#!/bin/sh\necho $1\n"}]));
        let job = read(&["--file", path, "--", path]).expect("a job");
        assert_eq!((&job["payload"]["command"], &job["files"][0]["path"]), (&json!([path]), &json!("back up.sh")));
        for (text, expected) in [("#!/bin/sh\r\n", "Windows line endings"), ("echo\n", "such as `#!/bin/sh`")] {
            std::fs::write(&script, text).expect("a file");
            let error = read(&[path]).expect_err("it is refused");
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn wrong_lines_are_corrected() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = |name: &str, text: &str| {
            std::fs::write(folder.path().join(name), text).expect("a file");
            folder.path().join(name).display().to_string()
        };
        let (job, report) = (file("job.yaml", "kind: noop\npayload: {}\n"), file("report.py", "import os\nprint(1)\n"));
        let table: [(&[&str], String); 6] = [
            (&["echo", "it's"], "before it: relais -- echo 'it'\\''s'".to_owned()),
            (&["--queue", "a b", "ls", "-l"], "before it: relais --queue 'a b' -- ls -l".to_owned()),
            (&[&job], format!("is a job file, not a script; use relais --file {job}")),
            (&["-f", &report], format!("relais submit --file {report} -- COMMAND")),
            (&["-f", &job, "--queue", "q"], "set them in the file".to_owned()),
            (&[], "a job file with --file".to_owned()),
        ];
        for (words, expected) in table {
            let error = read(words).expect_err("it is refused");
            assert!(error.contains(&expected), "{words:?}: {error}");
        }
        assert_eq!(read(&["-f", &job]).expect("a job")["kind"], "noop");
        assert_eq!(read(&["-f", &job, "-f", &job]).expect("jobs").as_array().map(Vec::len), Some(2));
    }

    #[test]
    fn shell_lines_in_one_argument_are_recognised() {
        let before = ["relais", "submit", "--"].map(str::to_owned);
        assert_eq!(line_of(&before, &["sh", "-c", "ls | wc -l"]), "relais submit -- sh -c 'ls | wc -l'");
        for (text, is_line) in [("ls | wc -l", true), ("echo $HOME", true), ("ls", false), ("/opt/a-b/run.sh", false)] {
            assert_eq!(is_shell_line(text), is_line, "{text}");
        }
    }
}
