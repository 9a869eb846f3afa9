//! F11: broken disks. The file system refuses every write, or the device returns EIO.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::Options;
use crate::loop_disk::{Disk, Kind};
use std::time::Duration;

const DISK_MIB: u64 = 192;
/// The exit code of a node whose disk failed.
const EXIT_STORAGE: i32 = 74;
/// The time limit for a node under load to notice its broken disk and exit.
const EXIT_LIMIT: Duration = Duration::from_secs(30);
const LATER_SUBMITS: usize = 60;

/// I/O errors and read-only disks.
pub(crate) const F11: Fault = Fault {
    id: "F11",
    title: "I/O error on fsync, read-only remount",
    variants: &[
        Variant::new("read-only, follower", |run| break_disk(run, 3, false, Kind::Small, Disk::turn_read_only)),
        Variant::new("EIO, dispatcher", |run| break_disk(run, 3, true, Kind::Failing, Disk::fail_new_blocks)),
        Variant::new("EIO, one node alone", |run| break_disk(run, 1, true, Kind::Failing, Disk::fail_new_blocks)),
        Variant::new("read-only, dispatcher", |run| break_disk(run, 3, true, Kind::Small, Disk::turn_read_only)),
        Variant::new("EIO, follower", |run| break_disk(run, 3, false, Kind::Failing, Disk::fail_new_blocks)),
    ],
};

/// Breaks the disk of the dispatcher or of a follower. A single node has the only copy of its jobs. So anything that it
/// acknowledged after a failed sync would be missing, since the file system is unmounted and read again from its image.
fn break_disk(run: &mut Run, nodes: usize, dispatcher: bool, kind: Kind, damage: fn(&Disk)) {
    let disks: Vec<Disk> = (0..nodes).map(|_| Disk::new(kind, DISK_MIB)).collect();
    let data_dirs = disks.iter().enumerate().map(|(n, disk)| (n, disk.path().join("node"))).collect();
    let mut scenario = Scenario::start(run, nodes, Options { slots: 16, data_dirs, ..Options::default() });
    let (leader, _) = scenario.cluster.dispatcher();
    let hit = if dispatcher { leader } else { scenario.cluster.others(leader)[run.number % 2] };
    let fault = scenario.inject(hit, |_| damage(&disks[hit]));
    let ended = scenario.cluster.nodes[hit].reap(EXIT_LIMIT);
    assert_eq!(ended.code(), Some(EXIT_STORAGE), "its end: {ended}");
    run.note(format!("ended with 74 after {:.1} s", fault.at.elapsed().as_secs_f64()));
    let log = scenario.cluster.nodes[hit].log();
    assert!(log.contains("stable storage failed"), "it says why");
    if nodes > 1 {
        scenario.await_acknowledged(LATER_SUBMITS);
    }
    disks[hit].mend();
    // After the remount the device number can differ, and the node would treat its data directory as a copy.
    scenario.cluster.nodes[hit].env.push(("RELAIS_ACCEPT_MOVED".to_owned(), "1".to_owned()));
    scenario.cluster.nodes[hit].start();
    scenario.cluster.await_whole();
    scenario.await_acknowledged(LATER_SUBMITS);
    scenario.declare_outage(&fault);
    scenario.heal();
    let _ = scenario.close(run);
}
