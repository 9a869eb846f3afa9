//! Modes, filters, policies, shards and limits.

use crate::run::{Copy, End, Folder, MIB, THEN};
use crate::servers::on_every_store;
use relais_protocol::time::UnixMs;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

on_every_store!(sync_check_and_move_work);
fn sync_check_and_move_work(ends: &[End]) {
    for end in ends.iter().map(|end| end.at("modes/")) {
        Copy::new(&Folder::of(&["a", "b", "old/c", "x.log"]).end(), &end).run().ok();
        let source = Folder::of(&["a", "new"]);
        source.write("b", "B", THEN - 5);
        let copy = |mode| Copy::new(&source.end(), &end).set("mode", mode).set("from.exclude", ["*.log"]);
        let sync = || copy("sync").set("delete.keep_in", ".trash/{date}");
        let dry = sync().set("dry_run", true).run().ok();
        let check = copy("check").run().fails(2, "2 of 3 files differ");
        assert_eq!(["content", "missing", "extra"].map(|word| check.paths(word)), [["b"], ["new"], ["old/c"]]);
        let real = sync().run().ok();
        assert_eq!((&dry.result["files"], &dry.result["bytes"]), (&real.result["files"], &json!(4)));
        assert_eq!(sync().run().ok().count("deleted"), 0);
        // Size and time are the same, so only a comparison can save this.
        source.write("a", "A", THEN);
        assert_eq!(copy("move").run().ok().paths("copied"), ["a"]);
        let fetched = end.fetch();
        assert_eq!(fetched.names(), [".trash/2020-01-02/old/c", "a", "b", "new", "x.log"]);
        assert!(fetched.read("a") + &fetched.read("b") == "AB" && source.names().is_empty());
    }
}

#[test]
fn sync_guards_the_target() {
    let target = Folder::of(&["a", "b", "c", "d/e"]);
    let sync = |source: &Folder| Copy::new(&source.end(), &target.end()).set("mode", "sync");
    sync(&Folder::new()).set("delete.max", "100%").run().fails(2, "the source is empty");
    sync(&Folder::of(&["a", "new"])).run().fails(2, "would delete 3 of the destination's 4");
    sync(&Folder::of(&["a", "b"])).set("delete.max", 1).run().fails(2, "the limit is 1");
    sync(&Folder::of(&["a", "b", "bad\n"])).run().fails(2, "control character");
    sync(&Folder::of(&["a", "b", "c", "d/e"])).set("from.modified.until", "1h").run().ok();
    assert_eq!(target.names(), ["a", "b", "c", "d/e"]);
    sync(&Folder::new()).set("delete", json!({"max": "100%", "allow_empty_source": true})).run().ok();
    assert_eq!(target.read_dir().unwrap().count(), 0);
}

#[test]
fn existing_files_follow_the_policy() {
    for (policy, code, copied, text) in
        [("update", 0, 2, "b"), ("skip", 0, 1, "B"), ("overwrite", 0, 3, "b"), ("refuse", 2, 1, "B")]
    {
        let (source, target) = (Folder::of(&["a", "b", "c"]), Folder::of(&["a"]));
        target.write("b", "B", THEN + 1);
        let mut copy = Copy::new(&source.end(), &target.end()).set("existing", policy);
        let ended = copy.run();
        assert_eq!(
            (ended.code, ended.count("copied"), target.read("b").as_str()),
            (Some(code), copied, text),
            "{policy}"
        );
        assert_eq!(copy.run().count("copied"), 0, "a second attempt with {policy}");
    }
}

#[test]
fn filters_and_layout_choose_and_place_files() {
    let (source, target) = (Folder::of(&["a.csv", "x/b.csv", "x/c.txt", "tmp/d.csv"]), Folder::new());
    source.write("old.csv", "", THEN - 7_200);
    let copy = Copy::new(&source.end(), &target.end().at("{year}")).set("layout", "flatten");
    let mut copy =
        copy.set("from.include", ["*.csv"]).set("from.exclude", ["tmp/**"]).set("from.modified.since", "last_success");
    copy.task.last_success = Some(UnixMs((THEN - 3_600) * 1_000));
    copy.run().ok();
    assert_eq!(target.names(), ["2020/a.csv", "2020/b.csv"]);
    source.write("y/a.csv", "other", THEN);
    assert_eq!(copy.run().fails(2, "conflicts with another file's name").paths("failed"), ["y/a.csv"]);
    copy.set("mode", "move").run().fails(2, "several files would move");
    assert_eq!(target.read("2020/a.csv"), "a.csv");
}

#[test]
fn plain_paths_name_files_and_folders() {
    let folder = Folder::of(&["in/a", "c"]);
    let copy = |from, to| {
        let end = |path| json!({"path": folder.join(path)});
        Copy::new(&folder.end(), &folder.end()).set("from", end(from)).set("to", end(to))
    };
    for (from, to) in [("in/a", "b"), ("in/a", "new/"), ("b", "new"), ("in", "out")] {
        copy(from, to).run().ok();
    }
    let mut moving = copy("b", "c").set("mode", "move");
    assert_eq!([moving.run().ok().count("deleted"), moving.run().ok().count("deleted")], [1, 0]);
    copy("b", "c").set("mode", "move").run().fails(1, "No such file");
    copy("in", "in/inner").run().fails(2, "overlap");
    copy("c", "c").set("mode", "move").run().fails(2, "overlap");
    assert_eq!(folder.names(), ["c", "in/a", "new/a", "new/b", "out/a"]);
}

#[test]
fn shards_share_the_files() {
    let (source, target) = (Folder::new(), Folder::of(&["x", "y"]));
    source.small_files(30);
    let shares = [0, 1, 2].map(|index| {
        let mut copy = Copy::new(&source.end(), &target.end()).set("mode", "sync").set("delete.max", 2);
        (copy.task.shard_index, copy.task.shard_count) = (index, 3);
        copy.run().ok().count("listed")
    });
    assert!(!shares.contains(&0) && shares.iter().sum::<u64>() == 30, "{shares:?}");
    target.assert_equals(&source);
}

on_every_store!(copies_share_the_bandwidth_of_a_connection);
fn copies_share_the_bandwidth_of_a_connection(ends: &[End]) {
    let source = Folder::new();
    source.large_file(MIB, 0);
    for end in ends {
        let mut copy = Copy::new(&source.end(), &end.at("slow").with("bandwidth", json!([{"limit": "8MiB/s"}])));
        copy.files.write("shares", r#"{"to": 8}"#, THEN);
        let began = Instant::now();
        let progress = copy.run().ok().progress;
        assert!(began.elapsed() >= Duration::from_secs(1), "{}", end.kind());
        assert_eq!(["bytes", "bytes_total", "files"].map(|name| progress[name].as_u64().unwrap()), [MIB, MIB, 1]);
    }
}

on_every_store!(a_merge_joins_files_in_the_order_of_their_paths);
fn a_merge_joins_files_in_the_order_of_their_paths(ends: &[End]) {
    let source = Folder::of(&["b/1", "a", "z", "left.out"]);
    source.write("empty", "", THEN);
    source.large_file(9 * MIB, 0);
    let content = |folder: &Folder, name: &str| std::fs::read(folder.join(name)).unwrap();
    let whole = ["a", "b/1", "large", "z"].map(|name| content(&source, name)).concat();
    let merge = |to: &_| Copy::new(&source.end(), to).set("layout", "merge").set("from.exclude", ["*.out"]);
    for end in ends {
        assert_eq!(merge(&end.at("merged/all")).run().ok().count("copied"), 1);
        assert_eq!(merge(&end.at("merged/all")).run().ok().count("same"), 1);
        assert!(content(&end.at("merged/").fetch(), "all") == whole);
    }
    merge(&source.end().at("all")).run().fails(2, "one of its own inputs");
    merge(&source.end().at("all.out")).set("from.include", ["none"]).run().fails(1, "no files to merge");
    merge(&source.end().at("all.out")).set("mode", "move").run().fails(2, "can't delete");
}
