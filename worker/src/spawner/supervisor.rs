//! The event loop of the spawner process. It starts processes, signals them, waits for their end, kills what they leave
//! behind, and reports the end to the node.
//!
//! An end is reported when no process of the job is left: its process group and the orphans known to belong to it are
//! killed and have been waited for. Most jobs leave nothing behind; then this costs four short system calls.

mod hanging;
mod leases;
mod running;
mod setup;
mod stopping;

use super::clean_ups::{CleanUps, hold_lifeline};
use super::clock::boot_ms;
use super::launcher::{Launch, LaunchError};
use super::messages::{Event, Exit, LeftRunning, Request, StartRequest};
use super::node_socket::NodeSocket;
use super::orphans::Orphans;
use super::processes::{self, AttemptTag, Children, EndedChild, KEEP_VARIABLE};
use super::starts::Start;
use crate::control_groups::{self, AttemptGroup, MemoryKills, OomScore};
use leases::Leases;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::stat::{Mode, umask};
use running::Running;
use rustix::process::{Signal, WaitStatus};
use std::collections::{BTreeMap, HashMap};
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The interval between two checks for remaining processes of an ended job.
const CLEANUP_INTERVAL_MS: u16 = 20;
/// After this many checks (two seconds) the end is reported anyway: a process that survives SIGKILL for so long hangs
/// in the kernel.
const CLEANUP_CHECKS_MAX: u32 = 100;
/// How long a dead node may take to release its memory and exit, in ms.
const EXIT_LIMIT_MS: u64 = 2_000;
/// How many of the processes that a command has left running are described.
const DESCRIBED_MAX: usize = 5;

/// An ended job that may have left processes behind.
struct EndedJob {
    token: u64,
    pid: i32,
    exit: Exit,
    checks: u32,
}

struct Supervisor {
    socket: NodeSocket,
    events: Vec<Event>,
    running: BTreeMap<u64, Running>,
    tokens: HashMap<i32, u64>,
    ended_jobs: Vec<EndedJob>,
    /// The control groups of jobs with limits, until no process is left in them.
    groups: BTreeMap<u64, AttemptGroup>,
    /// The group that has all of these groups.
    jobs_group: Option<PathBuf>,
    orphans: Orphans,
    clean_ups: CleanUps,
    children: Children,
    oom_score: OomScore,
    memory_kills: MemoryKills,
    leases: Leases,
    death_notice: Option<String>,
    /// Set when this process has received a signal to end.
    spawner_signalled: Arc<AtomicBool>,
    check_again: bool,
}

/// Serves the node at the other end of standard input until the socket is closed. Then it kills all descendants.
/// Returns the node's death notice if the node is dead and none of its jobs has survived.
///
/// # Errors
/// If standard input is not a socket, or a system call fails that every Linux since 3.4 supports.
pub(super) fn serve() -> io::Result<Option<String>> {
    let node = parent_id();
    let spawner_signalled = Arc::default();
    let mut wakeups = setup::prepare(&spawner_signalled)?;
    let mut supervisor = Supervisor {
        socket: NodeSocket::from_stdin()?,
        events: Vec::new(),
        running: BTreeMap::new(),
        tokens: HashMap::new(),
        ended_jobs: Vec::new(),
        groups: BTreeMap::new(),
        jobs_group: None,
        orphans: Orphans::default(),
        clean_ups: CleanUps::default(),
        children: Children::open(),
        oom_score: OomScore::open(),
        memory_kills: MemoryKills::default(),
        leases: Leases::new()?,
        death_notice: None,
        spawner_signalled,
        check_again: false,
    };
    let served = supervisor.turn_until_closed(&mut wakeups);
    let are_jobs_gone = supervisor.end_all(&mut wakeups);
    if supervisor.clean_ups.start_all() {
        supervisor.running.clear();
        supervisor.end_all(&mut wakeups);
    }
    if let Some(jobs) = &supervisor.jobs_group {
        control_groups::remove_all(jobs);
    }
    served.map(|()| supervisor.death_notice.filter(|_| are_jobs_gone && has_exited(node)))
}

/// A closed socket doesn't prove that the node is gone, but a new parent does. That follows a moment after the socket closes.
fn has_exited(parent: u32) -> bool {
    let give_up_at_ms = boot_ms() + EXIT_LIMIT_MS;
    while parent_id() == parent && boot_ms() < give_up_at_ms {
        std::thread::sleep(Duration::from_millis(CLEANUP_INTERVAL_MS.into()));
    }
    parent_id() != parent
}

/// Reads all bytes from the wake-up socket.
fn drain(wakeups: &mut UnixStream) {
    let mut bytes = [0; 256];
    while matches!(wakeups.read(&mut bytes), Ok(count) if count > 0) {}
}

impl Supervisor {
    fn turn_until_closed(&mut self, wakeups: &mut UnixStream) -> io::Result<()> {
        loop {
            let requests = self.wait(wakeups)?;
            let mut ended = false;
            if requests && !self.socket.fill()? {
                return Ok(());
            }
            while let Some(batch) = self.socket.requests()? {
                // Before the signals of the batch are sent: a process that has already ended did not end because of
                // them.
                ended |= self.reap();
                self.handle(batch)?;
            }
            drain(wakeups);
            ended |= self.reap();
            self.enforce_leases()?;
            if ended || self.check_again || self.may_any_hang() {
                self.settle();
            }
            self.socket.queue(&mut self.events)?;
            if !self.socket.flush() {
                return Ok(());
            }
        }
    }

    /// Waits for an event. Returns whether the node sent data.
    fn wait(&self, wakeups: &UnixStream) -> io::Result<bool> {
        let towards_node =
            if self.socket.has_output() { PollFlags::POLLIN | PollFlags::POLLOUT } else { PollFlags::POLLIN };
        let mut fds = [
            PollFd::new(self.socket.fd(), towards_node),
            PollFd::new(wakeups.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.leases.timer.as_fd(), PollFlags::POLLIN),
        ];
        let timeout = if self.check_again { PollTimeout::from(CLEANUP_INTERVAL_MS) } else { PollTimeout::NONE };
        match poll(&mut fds, timeout) {
            Ok(_) => {}
            Err(nix::errno::Errno::EINTR) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        let readable = PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR;
        Ok(fds[0].revents().is_some_and(|events| events.intersects(readable)))
    }

    fn handle(&mut self, batch: Vec<Request>) -> io::Result<()> {
        let starts = batch.iter().any(|request| matches!(request, Request::Start(_)));
        let mut descriptors = if starts { self.socket.descriptors() } else { Vec::new().into_iter() };
        for request in batch {
            match request {
                Request::Start(command) => self.start(command, &mut descriptors),
                Request::Signal { token, signal } => self.signal(token, signal),
                Request::Lease { lease, clock_offset_ms } => self.on_lease(lease, clock_offset_ms)?,
                Request::DeathNotice(notice) => self.death_notice = notice,
            }
        }
        Ok(())
    }

    fn start(&mut self, command: StartRequest, descriptors: &mut impl Iterator<Item = OwnedFd>) {
        let token = command.token;
        let own: Vec<OwnedFd> = descriptors.take(2 + usize::from(command.stdin)).collect();
        let mut own = own.into_iter();
        let (Some(stdout), Some(stderr), stdin) = (own.next(), own.next(), own.next()) else {
            return self.failed(token, Some(nix::errno::Errno::EMFILE as i32), "too many open files");
        };
        if command.stdin && stdin.is_none() {
            return self.failed(token, Some(nix::errno::Errno::EMFILE as i32), "too many open files");
        }
        let variables = || command.env.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let (tag, keeps) = (AttemptTag::of(variables()), variables().any(|variable| variable == KEEP_VARIABLE));
        // The node was frozen after it had decided to start this process. The job may run elsewhere by now.
        if command.lease.is_some_and(|attempt| self.leases.has_ended(attempt)) {
            return self.failed(token, Some(nix::errno::Errno::EIO as i32), "the attempt's lease has ended");
        }
        let lifeline = match command.clean_up.as_ref().map(hold_lifeline).transpose() {
            Ok(lifeline) => lifeline,
            Err(error) => return self.failed(token, error.raw_os_error(), &error.to_string()),
        };
        let memory_kills = self.memory_kills.recent(boot_ms());
        let (mut process, launch) = match self.prepare(&command) {
            Ok(prepared) => prepared,
            Err(error) => return self.failed(token, error.errno, &error.message),
        };
        // The process inherits it. The spawner has no other thread that creates files meanwhile.
        let own_umask = command.umask.map(|mask| umask(Mode::from_bits_truncate(mask)));
        // Only use options that `posix_spawn` supports. Otherwise the standard library forks, which costs far more.
        process
            .stdin(stdin.map_or_else(Stdio::null, Stdio::from))
            .stdout(Stdio::from(stdout))
            .stderr(Stdio::from(stderr));
        let begin = || Start::begin(process);
        let spawned = if launch.is_some() { begin() } else { self.oom_score.start_child(begin) };
        own_umask.map(umask);
        match spawned {
            Ok(start) => {
                let pid = start.pid;
                self.orphans.started(token, tag.clone());
                let running = Running {
                    pid,
                    start,
                    tag,
                    lease: command.lease,
                    keeps,
                    launch,
                    lifeline,
                    memory_kills,
                    ..Running::default()
                };
                self.running.insert(token, running);
                self.clean_ups.add(token, command.clean_up);
                self.tokens.insert(pid, token);
                self.events.push(Event::Started { token, pid });
            }
            Err(error) => self.failed(token, error.raw_os_error(), &error.to_string()),
        }
    }

    /// Returns the process to start: the command itself, or a launcher if it has limits or another user.
    fn prepare(&mut self, command: &StartRequest) -> Result<(Command, Option<Launch>), LaunchError> {
        if let Some(group) = &command.group {
            let created = AttemptGroup::create(group).map_err(|error| LaunchError {
                // The node is at fault, not the job.
                errno: Some(nix::errno::Errno::EIO as i32),
                message: format!("can't create the control group that enforces the job's limits: {error}"),
            })?;
            self.groups.insert(command.token, created);
            self.jobs_group = group.folder.parent().map(Into::into);
        }
        if command.group.is_some() || command.user.is_some() {
            let launch = Launch::new(command)
                .map_err(|error| LaunchError { errno: error.raw_os_error(), message: error.to_string() })?;
            return Ok((launch.command(), Some(launch)));
        }
        let (name, arguments) = command.argv.split_first().map_or(("", &[][..]), |(n, a)| (n.as_str(), a));
        let mut process = Command::new(&command.program);
        let variables = command.env.iter().map(|(name, value)| (name, value));
        process.arg0(name).args(arguments).env_clear().envs(variables).current_dir(&command.cwd);
        Ok((process, None))
    }

    fn failed(&mut self, token: u64, errno: Option<i32>, message: &str) {
        self.events.push(Event::SpawnFailed { token, errno, message: message.to_owned() });
    }

    /// Waits for all ended children. Returns whether there were any.
    fn reap(&mut self) -> bool {
        let mut any = false;
        loop {
            let pid = match processes::peek_ended() {
                EndedChild::Nothing | EndedChild::Childless => return any,
                EndedChild::Child(pid) => Some(pid),
                EndedChild::Unnamed => None,
            };
            // The group must be killed before the leader is waited for. After that its process id could be reused.
            if let Some(pid) = pid {
                self.end_group(pid);
                self.count_usage(pid);
            }
            let Some((taken, status)) = processes::reap(pid) else {
                // The thread of a failed start has waited for this child first.
                if pid.is_some() {
                    continue;
                }
                return any;
            };
            if pid.is_none() {
                self.end_group(taken);
            }
            self.ended(taken, status);
            any = true;
        }
    }

    /// Returns whether the processes that a job leaves running may go on: it must allow that, and end by itself.
    fn is_released(&self, running: &Running) -> bool {
        running.keeps && self.ends_by_itself(running)
    }

    fn ends_by_itself(&self, running: &Running) -> bool {
        !running.signalled && !running.fenced && !self.spawner_signalled.load(Ordering::Relaxed)
    }

    /// Kills the process group of a job whose leader has ended, and notes what was left of it.
    fn end_group(&mut self, leader: i32) {
        let Some(running) = self.tokens.get(&leader).and_then(|token| self.running.get(token)) else { return };
        if self.is_released(running) || running.grace.is_some() {
            return;
        }
        if self.ends_by_itself(running) {
            let left_running = self.left_running(leader, running.tag.as_ref());
            if let Some(running) = self.tokens.get(&leader).and_then(|token| self.running.get_mut(token)) {
                running.left_running = left_running;
            }
        }
        processes::kill_group(leader);
        if let Some(group) = self.tokens.get(&leader).and_then(|token| self.groups.get(token)) {
            group.kill();
        }
    }

    /// Describes the processes of a job whose leader has ended.
    fn left_running(&self, leader: i32, tag: Option<&AttemptTag>) -> LeftRunning {
        let is_left = |pid: &i32| !self.tokens.contains_key(pid) && processes::belongs_to(*pid, leader, tag);
        // The children of the leader have become children of this process. So for most jobs a short list is enough.
        if !self.children.direct().iter().any(is_left) {
            return LeftRunning::default();
        }
        let left = self.children.descendants(|_| false).into_iter().filter(is_left);
        let mut described: Vec<String> = left.filter_map(processes::describe).collect();
        let count = described.len();
        described.truncate(DESCRIBED_MAX);
        LeftRunning { count, first: described }
    }

    fn ended(&mut self, pid: i32, status: WaitStatus) {
        let Some(token) = self.tokens.remove(&pid) else {
            self.clean_ups.ended(pid);
            self.orphans.remove(pid);
            return;
        };
        match self.running.get_mut(&token) {
            Some(running) if running.grace.is_some() => running.leader_status = Some(status),
            _ => self.end_job(token, Some(status)),
        }
    }

    /// Ends a job. It has no `status` if its leader hangs in the kernel after SIGKILL.
    fn end_job(&mut self, token: u64, status: Option<WaitStatus>) {
        let Some(mut running) = self.running.remove(&token) else { return };
        if status.is_some()
            && let Some(error) = running.start.take_final_error()
        {
            return self.never_ran(token, running, error.raw_os_error(), &error.to_string());
        }
        if let Some(error) = running.launch.as_ref().and_then(Launch::error) {
            return self.never_ran(token, running, error.errno, &error.message);
        }

        let code = status.and_then(|status| status.exit_status());
        let signal = status.map_or(Some(Signal::KILL.as_raw()), |status| status.terminating_signal());
        let is_released = self.is_released(&running);
        let group = self.groups.get(&token);
        // A shell reports the signal of its last command as 128 + N.
        let was_killed = signal.or(code.map(|code| code - 128)) == Some(Signal::KILL.as_raw());
        let exit = Exit {
            code,
            signal,
            signalled: running.signalled,
            fenced: running.fenced,
            spawner_signalled: self.spawner_signalled.load(Ordering::Relaxed),
            left_running: running.left_running,
            memory_shortage: group.and_then(AttemptGroup::memory_shortage),
            may_have_lacked_memory: was_killed && group.is_none() && self.memory_kills.current() > running.memory_kills,
            lacked_processes: group.is_some_and(AttemptGroup::lacked_processes),
            usage: group.and_then(AttemptGroup::usage).or(running.usage),
        };
        if is_released {
            self.register_orphans();
            self.orphans.released(token, running.tag.as_ref());
            self.events.push(Event::Exited { token, exit });
            return;
        }
        self.orphans.ended(token, running.tag);
        self.ended_jobs.push(EndedJob { token, pid: running.pid, exit, checks: 0 });
    }

    /// Registers the children of this process that are not the processes of jobs.
    fn register_orphans(&mut self) {
        for pid in self.children.direct() {
            if !self.tokens.contains_key(&pid) && !self.orphans.contains(pid) && !self.clean_ups.has(pid) {
                let tag = AttemptTag::of_process(pid);
                self.orphans.add(pid, tag.as_ref(), || processes::is_marked_to_keep(pid));
            }
        }
    }

    /// Kills the remaining processes of ended jobs, and reports the jobs that have none.
    fn settle(&mut self) {
        let any_has_grace = self.end_grace_periods();
        self.end_failed_starts();
        self.give_up_on_unkillable();
        let groups_left: Vec<bool> = self.ended_jobs.iter().map(|job| processes::group_exists(job.pid)).collect();
        // After the groups were checked, the children of their last members have become children of this process.
        self.register_orphans();
        let lowest = self.running.first_key_value().map(|(token, _)| *token);
        let to_kill = self.orphans.to_kill(|token| self.running.contains_key(&token), lowest);
        to_kill.iter().for_each(|pid| processes::kill_process(*pid));
        let mut left = Vec::new();
        for (mut job, group_left) in std::mem::take(&mut self.ended_jobs).into_iter().zip(groups_left) {
            job.checks += 1;
            let is_left = group_left
                || self.orphans.has_any_of(job.token)
                || self.groups.get(&job.token).is_some_and(AttemptGroup::has_processes);
            let waits = is_left && job.checks < CLEANUP_CHECKS_MAX;
            if !waits {
                self.clean_ups.start(job.token);
            }
            if waits || self.clean_ups.is_open(job.token) {
                left.push(job);
            } else {
                self.events.push(Event::Exited { token: job.token, exit: job.exit });
            }
        }
        self.ended_jobs = left;
        self.clean_ups.kill_overdue();
        self.groups.retain(|token, group| self.running.contains_key(token) || !group.remove());
        self.check_again = any_has_grace || !self.ended_jobs.is_empty() || !to_kill.is_empty() || self.may_any_hang();
    }

    /// Kills all descendants, in any process group, until none is left but those that may go on or hang. Returns whether all
    /// that had to die are dead.
    fn end_all(&mut self, wakeups: &mut UnixStream) -> bool {
        self.running.values_mut().for_each(|running| running.signal(Signal::KILL));
        // Only its control group can kill a process that has changed its user.
        let of_running_jobs = self.groups.iter().filter(|(token, _)| self.running.contains_key(token));
        of_running_jobs.for_each(|(_, group)| group.kill());
        let give_up_at_ms = boot_ms() + hanging::KILL_LIMIT_MS;
        loop {
            let is_last_round = boot_ms() >= give_up_at_ms && !self.clean_ups.is_any_running();
            self.register_orphans();
            let left = self.children.descendants(|pid| self.orphans.is_released(pid) || self.clean_ups.has(pid));
            left.into_iter().for_each(processes::kill_process);
            self.clean_ups.kill_overdue();
            loop {
                match processes::peek_ended() {
                    EndedChild::Childless => return true,
                    EndedChild::Nothing => break,
                    EndedChild::Child(pid) => {
                        processes::reap(Some(pid));
                        self.orphans.remove(pid);
                        self.clean_ups.ended(pid);
                    }
                    EndedChild::Unnamed => {
                        processes::reap(None).into_iter().for_each(|(pid, _)| self.clean_ups.ended(pid))
                    }
                }
            }
            let is_released = |pid: i32| self.orphans.is_released(pid);
            let is_done = self.children.direct().into_iter().all(is_released)
                && self.children.descendants(is_released).is_empty();
            if is_done || is_last_round {
                return is_done;
            }
            let mut fds = [PollFd::new(wakeups.as_fd(), PollFlags::POLLIN)];
            // If the wait fails or is interrupted, the next check comes earlier.
            poll(&mut fds, PollTimeout::from(CLEANUP_INTERVAL_MS)).ok();
            drain(wakeups);
        }
    }
}
