//! Machines with systemd, on which a test can install packages and start services. Each is a container with a copy of
//! this machine's system folders, in memory. Nothing that a test does there changes this machine.
//!
//! This needs root and systemd-nspawn (Debian package `systemd-container`).

use crate::cluster::wait::until;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Time for a machine to boot, on a busy machine.
const BOOT_LIMIT: Duration = Duration::from_secs(120);
/// Boots the container `$1` in the folder `$0`. It ends when standard input is closed, and so does everything in it, since
/// the inner script is the first process of its PID namespace.
const SCRIPT: &str = r#"
set -e
mount -t tmpfs -o mode=755 tmpfs "$0"
mount -t tmpfs tmpfs /run
mount -t cgroup2 cgroup2 /sys/fs/cgroup
for folder in usr etc var; do
    mkdir -p "$0/root/$folder" "$0/changes/$folder" "$0/work/$folder"
    options="lowerdir=/$folder,upperdir=$0/changes/$folder,workdir=$0/work/$folder"
    mount -t overlay -o "$options" overlay "$0/root/$folder"
done
cd "$0/root"
for folder in bin lib lib64 sbin; do ln -s "usr/$folder" "$folder"; done
mkdir dev home mnt opt proc root run srv sys
mkdir -m 1777 tmp
# No services, rules and identity of this machine.
rm -rf etc/systemd/system/* etc/dpkg/dpkg.cfg.d/* usr/sbin/policy-rc.d
rm -f etc/hostname
: > etc/machine-id

group=/sys/fs/cgroup/relais-test-$$
mkdir "$group"
unshare --pid --fork --mount-proc bash -c '
    echo 0 > "$0/cgroup.procs"
    systemd-nspawn --directory=. --machine="$1" --hostname="$1" --register=no --keep-unit --link-journal=no \
        --console=pipe /lib/systemd/systemd systemd.unit=basic.target </dev/null &
    read -r _
' "$group" "$1" || true
find "$group" -depth -type d -exec rmdir {} ";"
"#;

/// A running machine. It is switched off when dropped.
#[derive(Debug)]
pub struct Machine {
    name: String,
    child: Child,
    /// The process id of its systemd, seen from here.
    systemd: u32,
    _folder: TempDir,
}

impl Machine {
    /// Boots a machine. `under` is a program with arguments that starts it in its network.
    ///
    /// # Panics
    /// When something that it needs is missing, or it does not boot in time.
    #[must_use]
    pub fn boot(name: &str, under: &[String]) -> Self {
        assert!(nix::unistd::geteuid().is_root(), "a machine in a container needs root");
        let nspawn = Command::new("systemd-nspawn").arg("--version").stdout(Stdio::null()).status();
        assert!(nspawn.is_ok(), "systemd-nspawn is not there; install systemd-container");
        let folder = tempfile::Builder::new().prefix("relais-machine-").tempdir().expect("a folder");
        let mut command = Command::new(&under[0]);
        command.args(&under[1..]);
        command.args(["unshare", "--mount", "bash", "-c", SCRIPT]).arg(folder.path()).arg(name);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("a shell can be started");
        let systemd = until("systemd in the container", BOOT_LIMIT, || {
            assert!(child.try_wait().is_ok_and(|ended| ended.is_none()), "{name} does not boot");
            descendant(child.id(), "systemd")
        });
        let machine = Self { name: name.to_owned(), child, systemd, _folder: folder };
        until("a machine that has booted", BOOT_LIMIT, || {
            machine.command("systemctl is-active basic.target").output().ok()?.status.success().then_some(())
        });
        machine
    }

    /// Returns a command that runs a shell script on the machine, as root.
    #[must_use]
    pub fn command(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.systemd.to_string(), "--all", "env", "--ignore-environment"]);
        command.args(["PATH=/usr/sbin:/usr/bin", "LC_ALL=C.UTF-8", "HOME=/root", "sh", "-c", script]);
        command.stdin(Stdio::null());
        command
    }

    /// Runs a shell script on the machine as root, and returns its standard output.
    ///
    /// # Panics
    /// When it fails.
    pub fn run(&self, script: &str) -> String {
        let Output { status, stdout, stderr } = self.command(script).output().expect("nsenter can be started");
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert!(status.success(), "on {}, `{script}` failed ({status}): {stdout}{stderr}", self.name);
        stdout
    }

    /// Copies a file to the machine's folder `/tmp`.
    ///
    /// # Panics
    /// When it can't be copied.
    pub fn receive(&self, file: &Path) {
        let folder = format!("/proc/{}/root/tmp", self.systemd);
        let name = file.file_name().expect("a file");
        std::fs::copy(file, Path::new(&folder).join(name))
            .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.command("journalctl --no-pager --lines 60").output();
            eprintln!(
                "──── {} ────\n{}",
                self.name,
                String::from_utf8_lossy(&log.map(|log| log.stdout).unwrap_or_default())
            );
        }
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

/// Returns the process named `name` among the descendants of a process, if there is one.
fn descendant(pid: u32, name: &str) -> Option<u32> {
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    if read("comm").trim() == name {
        return Some(pid);
    }
    let children = read(&format!("task/{pid}/children"));
    children.split_whitespace().find_map(|child| descendant(child.parse().ok()?, name))
}
