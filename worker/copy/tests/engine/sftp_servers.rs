//! SFTP servers of banks and partners, which allow less than OpenSSH does.

use crate::run::{Copy, Folder, MIB, THEN};
use crate::servers::{Server, program, sftp_with};
use std::process::Command;

fn other_server(root: &Folder, argument: &str) -> Server {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sftp_server.py");
    sftp_with(root, &format!("Subsystem sftp {} {script} {argument}", program("python3").display()))
}

/// Makes small files, and one of two parts.
fn files(count: u64, version: u64) -> Folder {
    let folder = Folder::new();
    folder.small_files(count);
    folder.large_file(9 * MIB, version);
    folder
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_server_with_binary_handles_takes_each_file_through_one_handle() {
    let root = files(0, 1);
    let (server, source) = (other_server(&root, ""), files(3, 2));
    assert_eq!(Copy::new(&source.end(), &server.end).run().ok().result["verified"]["read_back"], 4);
    root.assert_equals(&source);
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_mailbox_that_allows_one_download_is_emptied() {
    for mode in ["copy", "move"] {
        let (root, target) = (files(40, 1), files(0, 2));
        let server = other_server(&root, "mailbox");
        Copy::new(&server.end, &target.end()).set("mode", mode).run().ok();
        target.assert_equals(&files(40, 1));
        assert_eq!(root.names(), [""; 0], "{mode}");
    }
}

#[test]
#[ignore = "needs an SFTP server"]
fn files_arrive_whole_from_a_server_that_leaves_out_attributes() {
    let delivery = || {
        let folder = files(20, 1);
        folder.write("empty", "", THEN);
        folder.write("below/a", "text", THEN);
        folder
    };
    for habits in ["mailbox no-fstat", "fstat-zero", "no-size", "no-type", "mailbox no-fstat no-size"] {
        let (root, target) = (delivery(), Folder::new());
        let server = other_server(&root, habits);
        Copy::new(&server.end, &target.end()).set("mode", "move").run().ok();
        target.assert_equals(&delivery());
        assert_eq!(root.names(), [""; 0], "{habits}");
    }
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_file_that_is_longer_than_the_server_says_is_not_cut_off() {
    let (root, target) = (Folder::new(), Folder::new());
    root.write("statement", "first half, second half", THEN);
    let server = other_server(&root, "half-size");
    let ended = Copy::new(&server.end, &target.end()).set("mode", "move").run();
    assert_ne!(ended.code, Some(0));
    assert!(root.names() == ["statement"] && target.names().is_empty());
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_user_who_may_not_rename_keeps_the_old_file_or_writes_in_place() {
    let (root, source) = (Folder::of(&["a"]), files(0, 1));
    source.write("a", "today", THEN);
    let server = sftp_with(&root, "Subsystem sftp internal-sftp -P rename,posix-rename");
    Copy::new(&source.end(), &server.end).run().fails(2, "`in_place`");
    root.assert_equals(&Folder::of(&["a"]));
    Copy::new(&source.end(), &server.end.with("in_place", true)).run().ok();
    root.assert_equals(&source);
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_user_who_may_only_upload_is_told_the_options() {
    let (root, source) = (Folder::new(), files(0, 1));
    let server = sftp_with(&root, "Subsystem sftp internal-sftp -p open,write,close");
    let mut copy = Copy::new(&source.end(), &server.end.with("in_place", true));
    copy.run().fails(2, "`existing` to `overwrite`");
    let mut copy = copy.set("existing", "overwrite");
    copy.run().fails(2, "`verify` to `size`");
    copy.set("verify", "size").run().ok();
    root.assert_equals(&source);
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_server_that_signs_only_with_ssh_rsa_is_accepted() {
    let (root, keys) = (Folder::of(&["a"]), Folder::new());
    let made = Command::new("ssh-keygen")
        .args(["-q", "-t", "rsa", "-b", "2048", "-N", "", "-f"])
        .arg(keys.join("rsa"))
        .status();
    assert!(made.unwrap().success());
    let lines = format!("HostKey {}/rsa\nHostKeyAlgorithms ssh-rsa\nSubsystem sftp internal-sftp", keys.display());
    let server = sftp_with(&root, &lines);
    server.end.with("host_key", keys.read("rsa.pub")).fetch().assert_equals(&root);
}
