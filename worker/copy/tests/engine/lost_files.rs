//! Copies that could lose files, or leave them out, and still succeed.

use crate::run::{Copy, Folder, THEN};
use crate::servers;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::symlink;

#[test]
fn a_move_leaves_a_file_that_is_still_being_written() {
    let (source, target) = (Folder::of(&["old"]), Folder::new());
    let mut open = File::create(source.join("open")).unwrap();
    std::fs::write(source.join("young"), "whole").unwrap();
    let mut copy = Copy::new(&source.end(), &target.end()).set("mode", "move");
    let mut running = copy.start();
    // The upload stalls before it continues.
    std::thread::sleep(std::time::Duration::from_secs(12));
    crate::run::wait_until("the move ends", || {
        open.write_all(b"row\n").unwrap();
        !running.process.runs()
    });
    let ended = running.wait().ok();
    assert!(ended.paths("changing") == ["open"] && ended.warning().contains("next run"), "{}", ended.result);
    assert_eq!((source.names(), target.names()), (vec!["open".to_owned()], vec!["old".to_owned(), "young".to_owned()]));
}

#[test]
#[ignore = "needs an SFTP server and rclone"]
fn ends_that_overlap_by_another_way_are_refused() {
    let names = ["one/a", "three/a", "three/new/a", "two/a", "two/all/old"];
    let root = Folder::of(&names);
    let (direct, caching) = (servers::sftp(&root), servers::sftp_without_case(&root));
    for (from, to, mode, layout) in [
        (caching.end.at("one/"), root.end().at("one/"), "move", "keep"),
        (root.end().at("one/"), caching.end.at("one/"), "move", "keep"),
        (root.end().at("two/"), direct.end.at("two/all/"), "move", "flatten"),
        (root.end().at("three/new/"), direct.end.at("three/"), "sync", "keep"),
        (direct.end.at("three/"), root.end().at("three/new/"), "copy", "keep"),
    ] {
        Copy::new(&from, &to).set("mode", mode).set("layout", layout).run().fails(2, "overlap");
        root.assert_equals(&Folder::of(&names));
    }
    root.write("two/a", "one/a", THEN);
    assert_eq!(
        Copy::new(&direct.end.at("one/"), &root.end().at("two/")).set("mode", "move").run().ok().count("deleted"),
        1
    );
    assert_eq!(root.names(), names[1..]);
}

#[test]
fn a_mirror_is_complete_or_says_why_not() {
    let (source, target) = (Folder::of(&["a", "archive/2025", "data/c"]), Folder::of(&["archive/deleted/2020/x"]));
    let sync =
        || Copy::new(&source.end(), &target.end()).set("mode", "sync").set("delete.keep_in", "archive/deleted/{year}");
    sync().run().ok();
    let mirror = ["a", "archive/2025", "archive/deleted/2020/x", "data/c"];
    assert_eq!(target.names(), mirror);
    let larger_disk = Folder::new();
    std::fs::rename(source.join("data"), larger_disk.join("data")).unwrap();
    symlink(larger_disk.join("data"), source.join("data")).unwrap();
    assert!(sync().run().ok().warning().contains("symbolic link"));
    source.write("archive/deleted/own", "", THEN);
    sync().run().fails(2, "`delete.keep_in`");
    sync().set("from.exclude", ["archive/deleted/"]).run().ok();
    assert_eq!(target.names(), mirror);
}

#[test]
fn a_check_of_nothing_fails() {
    let (empty, backup) = (Folder::new(), Folder::of(&["a"]));
    Copy::new(&empty.end(), &backup.end()).set("mode", "check").run().fails(2, "nothing to compare");
}
