//! F6: two processes with the identity of one node.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::{Node, Options};
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

/// The time limit for a start that must be refused.
const REFUSAL_LIMIT: Duration = Duration::from_secs(30);

/// A second process with the identity of a running node.
pub(crate) const F6: Fault = Fault {
    id: "F6",
    title: "a second process on one data directory; a copied one",
    variants: &[
        Variant::new("second process", second),
        Variant::new("copied directory", copied),
        Variant::new("copy taken by force", forced),
    ],
};

/// Returns the command that starts `node` on other ports with `data_dir`.
fn copy_command(node: &Node, data_dir: &Path) -> Command {
    let mut command = node.copy_with(data_dir.to_owned()).command();
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs a command that must exit by itself.
fn wait_for_exit(mut command: Command) -> Output {
    let mut child = command.spawn().expect("relais can be started");
    let ended = crate::cluster::wait::look_for(REFUSAL_LIMIT, || child.try_wait().expect("a child can be waited for"));
    if ended.is_none() {
        // It may exit just now.
        let _ = child.kill();
    }
    let output = child.wait_with_output().expect("its output can be read");
    assert!(ended.is_some(), "it was not refused: {}", String::from_utf8_lossy(&output.stderr));
    output
}

fn refused(command: Command, because: &str) -> String {
    let output = wait_for_exit(command);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "it ended well: {said}");
    assert!(said.contains(because), "the reason is not clear: {said}");
    said.lines().find(|line| line.contains(because)).unwrap_or_default().trim().to_owned()
}

/// Checks that a failover still works, with one vote for each voter.
fn still_fails_over(mut scenario: Scenario, run: &mut Run) {
    let (old, epoch) = scenario.cluster.dispatcher();
    let fault = scenario.inject(old, |node| node.kill());
    let (new, after) = scenario.cluster.successor(old, epoch);
    scenario.cluster.nodes[old].start();
    let whole = scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.heal();
    assert_eq!((whole.dispatcher, whole.epoch), (Some(new), after), "one failover, one election");
    scenario.close(run);
}

fn second(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options::default());
    let (dispatcher, epoch) = scenario.cluster.dispatcher();
    let node = scenario.cluster.others(dispatcher)[run.number % 2];
    let twin =
        |scenario: &Scenario| copy_command(&scenario.cluster.nodes[node], &scenario.cluster.nodes[node].data_dir);
    let said = refused(twin(&scenario), "is in use by process");
    assert!(said.contains(&scenario.cluster.nodes[node].pid().to_string()), "it names the holder: {said}");
    // A paused process still holds its lock. The pause lasts until the refusal, which can take longer than a lease.
    let pause = scenario.inject(node, |node| node.signal(Signal::SIGSTOP));
    let command = twin(&scenario);
    let again = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| refused(command, "is in use by process")));
    scenario.cluster.nodes[node].signal(Signal::SIGCONT);
    if let Err(panic) = again {
        std::panic::resume_unwind(panic);
    }
    run.note(format!("refused: {said}"));
    scenario.cluster.await_whole();
    scenario.declare_outage(&pause);
    assert_eq!(scenario.cluster.dispatcher(), (dispatcher, epoch), "there was no other election");
    still_fails_over(scenario, run);
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp runs");
    // Files that the node deletes meanwhile are missing, which does not matter.
    assert!(to.join("node.json").is_file(), "{status}: {} was not copied", from.display());
}

fn copied(run: &mut Run) {
    let scenario = Scenario::start(run, 3, Options::default());
    let (dispatcher, epoch) = scenario.cluster.dispatcher();
    let node = scenario.cluster.others(dispatcher)[run.number % 2];
    let target: PathBuf = scenario.cluster.folder().join("copied");
    copy(&scenario.cluster.nodes[node].data_dir, &target);
    let said = refused(copy_command(&scenario.cluster.nodes[node], &target), "was copied or moved");
    run.note(format!("refused: {said}"));
    assert_eq!(scenario.cluster.dispatcher(), (dispatcher, epoch), "there was no other election");
    still_fails_over(scenario, run);
}

fn forced(run: &mut Run) {
    let scenario = Scenario::start(run, 3, Options::default());
    let (dispatcher, epoch) = scenario.cluster.dispatcher();
    let node = scenario.cluster.others(dispatcher)[run.number % 2];
    let target: PathBuf = scenario.cluster.folder().join("forced");
    copy(&scenario.cluster.nodes[node].data_dir, &target);
    let mut command = copy_command(&scenario.cluster.nodes[node], &target);
    command.env("RELAIS_ACCEPT_MOVED", "1");
    let said = refused(command, "reports that the original is still running");
    run.note(format!("refused: {said}"));
    let seen = scenario.cluster.await_whole();
    assert_eq!((seen.dispatcher, seen.epoch), (Some(dispatcher), epoch), "no member was replaced");
    still_fails_over(scenario, run);
}
