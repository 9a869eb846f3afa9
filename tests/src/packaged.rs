//! The Debian package, installed on the machine of the test itself. That machine must be the guest of `.ci/guest`, which
//! runs one test at a time.

use crate::cluster::wait::until;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

/// How long a condition may take on an emulated processor.
const LIMIT: Duration = Duration::from_secs(300);
const PURGE: &str = "systemctl kill --signal KILL relais || true
    dpkg --purge relais
    rm -rf /etc/systemd/system/relais.service.d
    systemctl daemon-reload
    systemctl reset-failed";

/// Returns revision 1 or 2 of the package, if this is the guest. Both have the program under test.
#[must_use]
pub fn guest_package(revision: &str) -> Option<PathBuf> {
    let folder = std::env::var_os("GUEST_PACKAGES")?;
    Some(Path::new(&folder).join(format!("relais_{revision}.deb")))
}

/// An installed package. It is purged when dropped.
#[derive(Debug)]
pub struct Packaged(());

impl Packaged {
    /// Installs revision 1, and does not start its node.
    ///
    /// # Panics
    /// Outside the guest.
    #[must_use]
    pub fn install() -> Self {
        let package = guest_package("1").expect("this test changes its machine, so only `.ci/guest` may run it");
        let installed = Self(());
        installed.run(&format!("dpkg --install {}", package.display()));
        installed
    }

    /// Adds lines to the node's settings.
    pub fn set(&self, lines: &str) {
        self.run(&format!("cat >> /etc/relais/relais.toml <<'END'\n{lines}\nEND"));
    }

    /// Starts the node, and waits until it takes jobs.
    pub fn start(&self) {
        self.run("systemctl start relais");
        self.until("relais nodes | grep -w online");
    }

    /// Runs a shell script as root, and returns its standard output.
    ///
    /// # Panics
    /// When one of its commands fails.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        let Output { status, stdout, stderr } = shell(script);
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert!(status.success(), "`{script}` failed ({status}): {stdout}{stderr}");
        stdout
    }

    /// Returns whether a shell script succeeds.
    #[must_use]
    pub fn succeeds(&self, script: &str) -> bool {
        shell(script).status.success()
    }

    /// Repeats a shell script until it succeeds.
    pub fn until(&self, script: &str) {
        until(script, LIMIT, || self.succeeds(script).then_some(()));
    }
}

impl Drop for Packaged {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", String::from_utf8_lossy(&shell("journalctl --no-pager --lines 60").stdout));
            shell(PURGE);
        } else {
            self.run(PURGE);
        }
    }
}

fn shell(script: &str) -> Output {
    Command::new("sh").args(["-ec", script]).current_dir("/").output().expect("a shell can be started")
}
