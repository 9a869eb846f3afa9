//! The targets for the YAML files and crontabs that the command line reads. No file is opened, and no command runs.

use super::{Outcome, Seeds};
use relais_cli::readers::{Machine, import_crontab, position_in_yaml, read_yaml, write_yaml};
use relais_protocol::text::decode;
use relais_spec::json::Json;

pub(super) const YAML_WORDS: &[&str] = &[
    "\n",
    "\n  ",
    "\n- ",
    ": ",
    "? ",
    ", ",
    "[",
    "]",
    "{",
    "}",
    "&a ",
    "*a",
    "<<: ",
    "---\n",
    "...\n",
    " |\n  ",
    " >-\n  ",
    " # ",
    "!!str ",
    "!!int ",
    "! ",
    "'",
    "\"",
    "\"\\u2028\"",
    "\"\\n \"",
    "\"\\0\"",
    "~",
    "null",
    "1.10",
    "0o17",
    "1e400",
    "-0",
    "\t",
    "\r",
    "é",
    "\u{85}",
    "\u{feff}",
    "\u{fffe}",
    "\u{1f600}",
    "%YAML 1.2\n",
    "job",
    "on_complete",
    "files",
    "umask",
    "env",
    "steps",
];

pub(super) const CRONTAB_WORDS: &[&str] = &[
    "\n", " ", "\t", "\r", "* ", "*/5 ", "1-5 ", "@daily ", "@reboot ", "root ", "%", "\\%", "\\", "=", "\"", "'", "#",
    "MAILTO=", "CRON_TZ=", "SHELL=", "HOME=", "cd ", ": ", "---", "<<", "null", "1.10", "é", "\u{85}", "\u{2028}",
    "\u{feff}", "\u{fffe}",
];

/// Reads a YAML file. Each document must become JSON, which an export writes so that it reads back the same.
pub(super) fn yaml(bytes: &[u8]) -> Outcome {
    let Ok(text) = decode(bytes) else { return Outcome::Refused };
    let Ok(documents) = read_yaml(&text) else { return Outcome::Refused };

    let (line, _) = position_in_yaml(&text, 0, "/steps/a/env/A");
    assert!(line <= text.matches(['\n', '\r']).count() + 2, "an error would name the line {line}");

    for document in documents {
        if let Ok(job) = document.for_submit {
            Json::parse(&job).expect("a job is JSON");
        }
        let Ok(json) = document.for_apply else { continue };
        let value = Json::parse(&json).expect("a document is JSON");
        if value.is_map() {
            let written = write_yaml(&json).expect("JSON is YAML");
            assert_eq!(only_document(&written), value, "an export reads back otherwise:\n{written:.2000}");
        }
    }
    Outcome::Taken
}

fn only_document(yaml: &str) -> Json {
    let documents = read_yaml(yaml).unwrap_or_else(|why| panic!("{why}:\n{yaml:.2000}"));
    let texts: Vec<String> = documents.map(|document| document.for_apply.expect("a document")).collect();
    assert_eq!(texts.len(), 1, "{yaml:.2000}");
    Json::parse(&texts[0]).expect("a document is JSON")
}

/// A machine that has every user.
struct AnyMachine;

impl Machine for AnyMachine {
    fn node(&self) -> &str {
        "n1"
    }

    fn time_zone(&self) -> Option<String> {
        None
    }

    fn user(&self, name: Option<&str>) -> Option<(String, String)> {
        Some((name.unwrap_or("me").to_owned(), "/home/me".to_owned()))
    }

    fn variables(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    fn warn(&self, _: usize, _: &str) {}
}

/// Imports a crontab, whose first byte says whether it has users. Each line must become one schedule with a name of its own.
pub(super) fn crontab(bytes: &[u8]) -> Outcome {
    let Some((way, rest)) = bytes.split_first() else { return Outcome::Refused };
    let Ok(text) = decode(rest) else { return Outcome::Refused };
    let documents = match import_crontab(&text, way % 2 == 1, &AnyMachine) {
        Ok(documents) => documents,
        Err((line, _)) => {
            assert!((1..=text.lines().count()).contains(&line), "an error names the line {line}");
            return Outcome::Refused;
        }
    };

    let mut names = std::collections::HashSet::new();
    for document in documents {
        if document.lines().all(|line| line.starts_with('#')) {
            assert_eq!(read_yaml(&document).expect("comments are YAML").count(), 0, "{document:.2000}");
            continue;
        }
        let schedule = only_document(&document);
        assert!(names.insert(schedule.get("schedule").to_string()), "two schedules have one name");

        let command = schedule.get("job").get("payload").get("command");
        assert!(command.count() == 3 && command.items().all(|word| word.is_string()), "{command:.2000}");

        // The API may refuse its times or its job, but must not panic.
        let body = Json::map(schedule.members().filter(|(name, _)| name != "schedule"));
        drop(relais_spec::schedule::check(body.text().as_bytes(), "a", relais_protocol::time::UnixMs(0)));
    }
    Outcome::Taken
}

fn seeds<const N: usize>(all: [(&'static str, &str); N]) -> Seeds {
    all.map(|(name, text)| (name, text.as_bytes().to_vec())).into()
}

pub(super) fn yaml_seeds() -> Seeds {
    seeds([
        (
            "workflow",
            "workflow: w\nsteps:\n  a:\n    env: {A: 1.10, B: \"${{ x }}\"}\n    run: |\n      one\n\n      two\n",
        ),
        ("aliases", "a: &a {x: [1, ~, 'y']}\nb:\n  <<: [*a, {z: !!str 1}]\n  c: *a\n"),
        (
            "documents",
            "---\nqueue: q # c\n---\n---\nschedule: s\njob:\n  kind: exec\n  payload: {command: [echo, 1], umask: 0o22}\n",
        ),
        ("scalars", "? key\n: >-\n  folded\n  text\nlist:\n- - \"\\t\\u00e9\\n\"\n  - {}\n- a: -1e3\n  b: []\n"),
        ("unclosed", "a: [1, {b: 2\n"),
    ])
}

pub(super) fn crontab_seeds() -> Seeds {
    seeds([
        ("own", "0# c\nMAILTO = \"ops\"\n30 2 * * mon-fri cd /srv && ./report.sh\n@hourly ./report.sh\n"),
        ("system", "1SHELL=/bin/bash\nCRON_TZ=Europe/Paris\n*/5 1\t* * 0 root X=1 backup\n@reboot root start\n"),
        ("input", "0@daily date +\\%F%one%%two \\% \\n\n"),
        ("no-command", "0\n* * * * *\n"),
    ])
}
