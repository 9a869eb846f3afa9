//! Starts the engine as a node does, and makes and compares folders.

use relais_formats::{CopyTask, Secrets, Task, TestTask};
use relais_protocol::time::UnixMs;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, UNIX_EPOCH};
use tempfile::TempDir;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const MIB: u64 = 1 << 20;
/// 2020-01-02, in seconds: when the jobs were submitted and the files were written.
pub(crate) const THEN: u64 = 1_577_923_200;

pub(crate) fn size(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().unwrap())
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    relais_test_support::wait::until(what, Duration::from_secs(900), || holds().then_some(()));
}

/// A connection with its secrets, and a path in it.
#[derive(Clone)]
pub(crate) struct End {
    pub(crate) connection: Value,
    pub(crate) secrets: Secrets,
    pub(crate) path: String,
}

impl End {
    pub(crate) fn new(connection: Value) -> Self {
        Self { connection, secrets: Secrets::new(), path: String::new() }
    }

    pub(crate) fn at(&self, path: &str) -> Self {
        Self { path: path.to_owned(), ..self.clone() }
    }

    pub(crate) fn with(&self, field: &str, value: impl Into<Value>) -> Self {
        let mut end = self.clone();
        end.connection[field] = value.into();
        end
    }

    pub(crate) fn secret(&self, field: &str, value: &str) -> Self {
        let mut end = self.with(field, json!({"secret": field}));
        end.secrets.insert(field.to_owned(), value.to_owned());
        end
    }

    pub(crate) fn kind(&self) -> &str {
        self.connection["type"].as_str().unwrap()
    }

    pub(crate) fn test(&self) -> Ended {
        let task = TestTask { connection: self.connection.clone(), secrets: self.secrets.clone() };
        Running::start(&Task::Test(task), &Folder::new()).wait()
    }

    /// Copies the files to a new folder.
    pub(crate) fn fetch(&self) -> Folder {
        let folder = Folder::new();
        Copy::new(self, &folder.end()).run().ok();
        folder
    }
}

pub(crate) struct Folder(TempDir);

impl std::ops::Deref for Folder {
    type Target = Path;

    fn deref(&self) -> &Path {
        self.0.path()
    }
}

impl Folder {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    /// Makes files that contain their names.
    pub(crate) fn of(names: &[&str]) -> Self {
        let folder = Self::new();
        names.iter().for_each(|name| folder.write(name, name, THEN));
        folder
    }

    pub(crate) fn end(&self) -> End {
        End::new(json!({"type": "file", "path": &**self}))
    }

    pub(crate) fn write(&self, name: &str, text: &str, modified: u64) {
        fs::create_dir_all(self.join(name).parent().unwrap()).unwrap();
        fs::write(self.join(name), text).unwrap();
        File::open(self.join(name)).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(modified)).unwrap();
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.join(name)).unwrap_or_default()
    }

    pub(crate) fn small_files(&self, count: u64) {
        (0..count).for_each(|n| self.write(&format!("d{}/{n}", n % 5), &format!("{n:8}").repeat(512), THEN));
    }

    /// Makes the file `large`. Each MiB of it is different.
    pub(crate) fn large_file(&self, bytes: u64, version: u64) {
        let mut file = File::create(self.join("large")).unwrap();
        let mut block: Vec<u8> =
            (0..MIB / 8).flat_map(|n| xxh3_64(&(n + version).to_le_bytes()).to_le_bytes()).collect();
        for offset in (0..bytes).step_by(block.len()) {
            block[..8].copy_from_slice(&offset.to_le_bytes());
            file.write_all(&block[..MIB.min(bytes - offset) as usize]).unwrap();
        }
        file.set_modified(UNIX_EPOCH + Duration::from_secs(THEN + version)).unwrap();
    }

    pub(crate) fn names(&self) -> Vec<String> {
        let (mut names, mut open) = (Vec::new(), vec![self.to_path_buf()]);
        while let Some(folder) = open.pop() {
            for entry in fs::read_dir(folder).unwrap().flatten() {
                match entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    true => open.push(entry.path()),
                    false => names.push(entry.path().strip_prefix(&**self).unwrap().display().to_string()),
                }
            }
        }
        names.sort();
        names
    }

    #[track_caller]
    pub(crate) fn assert_equals(&self, other: &Self) {
        assert_eq!(self.names(), other.names());
        for name in self.names() {
            let files = [self, other].map(|folder| File::open(folder.join(&name)).unwrap());
            for _ in 0..=files[0].metadata().unwrap().len() / MIB {
                let [own, other] = files.each_ref().map(|file| {
                    let mut block = Vec::with_capacity(MIB as usize);
                    file.take(MIB).read_to_end(&mut block).unwrap();
                    block
                });
                assert!(own == other, "{name} differs");
            }
        }
    }
}

/// A job. Each start is a new attempt, which gets the checkpoint of the one before.
pub(crate) struct Copy {
    pub(crate) task: CopyTask,
    pub(crate) files: Folder,
}

impl Copy {
    pub(crate) fn new(from: &End, to: &End) -> Self {
        let files = Folder::new();
        let task = CopyTask {
            payload: json!({"from": {"connection": "from", "path": from.path}, "to": {"connection": "to", "path": to.path}}),
            connections: BTreeMap::from([
                ("from".into(), from.connection.clone()),
                ("to".into(), to.connection.clone()),
            ]),
            secrets: from.secrets.clone().into_iter().chain(to.secrets.clone()).collect(),
            job_id: files.display().to_string(),
            shard_count: 1,
            submitted_at: UnixMs(THEN * 1_000),
            ..CopyTask::default()
        };
        Self { task, files }
    }

    /// Sets a field of the payload, such as `limits.files`.
    pub(crate) fn set(mut self, field: &str, value: impl Into<Value>) -> Self {
        *field.split('.').fold(&mut self.task.payload, |object, name| &mut object[name]) = value.into();
        self
    }

    pub(crate) fn start(&mut self) -> Running<'_> {
        self.task.fence += 1;
        Running::start(&Task::Copy(self.task.clone()), &self.files)
    }

    pub(crate) fn run(&mut self) -> Ended {
        self.start().wait()
    }
}

/// A process whose group is killed at the end.
pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self(command.process_group(0).spawn().unwrap())
    }

    pub(crate) fn runs(&mut self) -> bool {
        self.0.try_wait().unwrap().is_none()
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        if self.runs() {
            let _ = kill_process_group(Pid::from_child(&self.0), signal);
        }
    }

    /// Waits for the end. Returns the exit code, the peak of memory in bytes, and the costs as text.
    pub(crate) fn measure(&mut self) -> (Option<i32>, u64, String) {
        let (began, mut peak_kib, mut ticks) = (Instant::now(), 0, 0);
        wait_until("the process ends", || {
            let read = |name| fs::read_to_string(format!("/proc/{}/{name}", self.0.id())).unwrap_or_default();
            let peak =
                read("status").split_once("VmHWM:").and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
            peak_kib = peak.unwrap_or(peak_kib);
            ticks = read("stat").split(' ').skip(13).take(2).flat_map(str::parse::<u64>).sum::<u64>().max(ticks);
            !self.runs()
        });
        let costs = format!("{:.2?}, {} ms of CPU, {} MiB", began.elapsed(), ticks * 10, peak_kib >> 10);
        (self.0.wait().unwrap().code(), peak_kib << 10, costs)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.0.wait();
    }
}

pub(crate) struct Running<'a> {
    pub(crate) process: Process,
    files: &'a Folder,
}

impl<'a> Running<'a> {
    pub(crate) fn start(task: &Task, files: &'a Folder) -> Self {
        files.write("task", &serde_json::to_string(task).unwrap(), THEN);
        let mut command =
            Command::new(std::env::var("RELAIS_BIN").as_deref().unwrap_or(env!("CARGO_BIN_EXE_relais-copy-engine")));
        // The whole program needs this argument, and the engine alone ignores it.
        command.arg("__copy");
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(&**files);
        for name in ["checkpoint", "progress", "result", "shares"] {
            command.env(format!("RELAIS_{}_FILE", name.to_uppercase()), files.join(name));
        }
        command.env(relais_formats::SEEN_VARIABLE, files.join("seen"));
        command.env("RELAIS_PLANTED", files.read("planted"));
        let create = |name| File::create(files.join(name)).unwrap();
        command.stdin(File::open(files.join("task")).unwrap()).stdout(create("out")).stderr(create("err"));
        Self { process: Process::spawn(&mut command), files }
    }

    /// Waits for a condition, which can look at the files of the job.
    #[track_caller]
    pub(crate) fn until(&mut self, what: &str, mut holds: impl FnMut(&Folder) -> bool) {
        wait_until(what, || {
            assert!(self.process.runs(), "the copy ended before {what}: {}", self.files.read("err"));
            holds(self.files)
        });
    }

    pub(crate) fn wait(mut self) -> Ended {
        let (code, peak, costs) = self.process.measure();
        let json = |name| serde_json::from_str(&self.files.read(name)).unwrap_or_default();
        let (output, message) = (self.files.read("out"), self.files.read("err"));
        Ended { code, peak, costs, output, message, result: json("result"), progress: json("progress") }
    }
}

pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) peak: u64,
    pub(crate) costs: String,
    pub(crate) output: String,
    pub(crate) message: String,
    pub(crate) result: Value,
    pub(crate) progress: Value,
}

impl Ended {
    #[track_caller]
    pub(crate) fn ok(self) -> Self {
        assert_eq!(self.code, Some(0), "{}", self.message);
        self
    }

    #[track_caller]
    pub(crate) fn fails(self, code: i32, words: &str) -> Self {
        let is_told = self.message.lines().last().is_some_and(|line| line.contains(words));
        assert!(self.code == Some(code) && is_told, "{:?}: {}", self.code, self.message);
        self
    }

    pub(crate) fn count(&self, what: &str) -> u64 {
        self.result["files"][what].as_u64().unwrap()
    }

    pub(crate) fn warning(&self) -> &str {
        self.result["warning"].as_str().unwrap_or_default()
    }

    /// Returns the paths that the output lists with an action or a reason.
    pub(crate) fn paths(&self, word: &str) -> Vec<String> {
        let lines = self.output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let lines = lines.filter(|line| line["action"] == word || line["reason"] == word);
        let mut paths: Vec<String> = lines.map(|line| line["path"].as_str().unwrap().to_owned()).collect();
        paths.sort();
        paths
    }
}
