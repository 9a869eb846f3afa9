//! Copies that are killed, cancelled or disturbed. A gate stops them at a known byte, however fast the machine is.

use crate::proxy::{Direction, Gate, answer, web_server};
use crate::run::{Copy, Folder, MIB, THEN, size};
use crate::servers::{self, Server};
use rustix::process::Signal;

/// Starts an attempt, and kills it when the gate has closed.
fn kill_at(gate: &Gate, copy: &mut Copy) {
    let mut checkpoint = String::new();
    copy.start().until("the gate closes", |files| {
        checkpoint = files.read("checkpoint");
        gate.is_closed() && checkpoint.ends_with('}')
    });
    copy.files.write("checkpoint", &checkpoint, THEN);
    gate.open();
}

fn large() -> (Folder, u64) {
    let (source, bytes) = (Folder::new(), size("RELAIS_COPY_MIB", 80) * MIB);
    source.large_file(bytes, 0);
    (source, bytes)
}

fn assert_resumes(what: &str, gate: &Gate, copy: &mut Copy, bytes: u64) {
    let ended = copy.run().ok();
    let twice = gate.passed() - bytes;
    println!(
        "{what}: {twice} of {bytes} bytes were sent twice ({:.2} %); {}",
        twice as f64 * 100.0 / bytes as f64,
        ended.costs
    );
    // Four parts are on their way, and a file system repeats its last one.
    assert!(twice < (bytes / 20).max(48 * MIB) && ended.result["bytes_resumed"].as_u64() > Some(0));
    assert!(ended.peak < 200_000_000);
}

fn upload_resumes(server: &Server) {
    let (source, bytes) = large();
    let gate = match server.end.kind() {
        "sftp" => Gate::new(server.port, Direction::Up, bytes / 5 * 4),
        _ => Gate::for_requests(server.port, bytes / 5 * 4),
    };
    let mut copy = Copy::new(&source.end(), &server.via(gate.port).with("timeout", "10m").at("killed/"));
    kill_at(&gate, &mut copy);
    assert!(server.end.at("killed/").fetch().names().is_empty());
    assert_resumes(server.end.kind(), &gate, &mut copy, bytes);
    server.end.at("killed/").fetch().assert_equals(&source);
}

#[test]
#[ignore = "needs an S3 server"]
fn a_killed_upload_to_s3_resumes() {
    upload_resumes(servers::s3());
}

#[test]
#[ignore = "needs an Azure server"]
fn a_killed_upload_to_azure_resumes() {
    upload_resumes(servers::azure());
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_killed_upload_over_sftp_resumes() {
    upload_resumes(&servers::sftp(&Folder::new()));
}

#[test]
#[ignore = "needs rclone"]
fn a_killed_download_resumes() {
    let ((source, bytes), target) = (large(), Folder::new());
    let server = servers::http(&source);
    let gate = Gate::new(server.port, Direction::Down, bytes / 5 * 4);
    let mut copy = Copy::new(&server.via(gate.port).with("timeout", "10m").at("large"), &target.end());
    kill_at(&gate, &mut copy);
    assert!(!target.join("large").exists());
    assert_resumes("download", &gate, &mut copy, bytes);
    target.assert_equals(&source);
}

#[test]
#[ignore = "needs an S3 server"]
fn a_killed_copy_of_a_folder_resumes() {
    let server = servers::s3();
    let (source, count) = (Folder::new(), size("RELAIS_COPY_FILES", 100));
    source.small_files(count);
    let gate = Gate::for_requests(server.port, count * 4_096 / 5 * 4);
    let mut copy = Copy::new(&source.end(), &server.via(gate.port).with("timeout", "10m").at("folder/"));
    kill_at(&gate, &mut copy);
    let done = copy.files.read("out").lines().count() as u64;
    let ended = copy.run().ok();
    println!("folder: {done} of {count} files were done, {} were sent afterwards", ended.count("copied"));
    assert!(done > count / 2 && ended.count("copied") <= count - done);
    server.end.at("folder/").fetch().assert_equals(&source);
}

#[test]
#[ignore = "needs an S3 server"]
fn an_upload_that_the_checkpoint_does_not_name_is_used_only_for_the_same_source() {
    let server = servers::s3();
    for version in [0, 1] {
        let (source, path) = (Folder::new(), format!("unnamed{version}"));
        source.large_file(48 * MIB, 0);
        let gate = Gate::for_requests(server.port, 40 * MIB);
        let mut copy = Copy::new(&source.end(), &server.via(gate.port).with("timeout", "10m").at(&path));
        kill_at(&gate, &mut copy);
        if version == 0 {
            copy.files.write("checkpoint", r#"{"began": 0, "uploads": []}"#, THEN);
        }
        source.large_file(48 * MIB, version);
        assert_eq!(copy.run().ok().result["bytes_resumed"] == 0, version == 1);
        server.end.at(&path).fetch().assert_equals(&source);
        assert_eq!(server.uploads(&path), 0);
    }
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_copy_survives_a_broken_session_and_a_source_that_changes() {
    let (source, target) = (Folder::new(), Folder::new());
    let server = servers::sftp(&target);
    source.large_file(33 * MIB, 0);
    let gate = Gate::new(server.port, Direction::Up, MIB);
    let mut copy = Copy::new(&source.end(), &server.via(gate.port).with("timeout", "10m"));
    let mut running = copy.start();
    running.until("the gate closes", |_| gate.is_closed());
    let next = Folder::new();
    next.large_file(33 * MIB, 1);
    std::fs::rename(next.join("large"), source.join("large")).unwrap();
    gate.open();
    running.wait().ok();
    target.assert_equals(&source);
}

#[test]
#[ignore = "needs an S3 server"]
fn a_cancelled_copy_aborts_its_upload() {
    let server = servers::s3();
    let source = Folder::new();
    source.large_file(20 * MIB, 0);
    let mut copy = Copy::new(&source.end(), &server.end.at("cancelled")).set("limits.bandwidth", "8KiB/s");
    let mut running = copy.start();
    running.until("the upload begins", |_| server.uploads("cancelled") > 0);
    running.process.signal(Signal::TERM);
    running.wait().fails(1, "stopped");
    assert_eq!(server.uploads("cancelled"), 0);
}

#[test]
#[ignore = "needs rclone and an SFTP server"]
fn a_cancelled_copy_removes_its_partial_file() {
    let (source, target) = (Folder::new(), Folder::new());
    source.large_file(9 * MIB, 0);
    let cancel = |mut copy: Copy| {
        let mut running = copy.start();
        running.until("a partial file exists", |_| !target.names().is_empty());
        running.process.signal(Signal::TERM);
        running.wait().fails(1, "stopped");
        assert!(target.names().is_empty());
    };
    cancel(Copy::new(&source.end(), &servers::sftp(&target).end.with("bandwidth", "8KiB/s")));
    let server = servers::http(&source);
    let port = server.port;
    let first_part_only = web_server(move |request, _| match request.head.contains("bytes=0-") {
        true => request.forward(port),
        false => answer("503 Busy\r\nretry-after: 300", ""),
    });
    cancel(Copy::new(&server.via(first_part_only).at("large"), &target.end()));
}

#[test]
fn old_partial_files_of_other_jobs_are_swept() {
    let target = Folder::of(&["d/.relais-old-0-1.partial"]);
    std::fs::write(target.join(".relais-live-0-1.partial"), "").unwrap();
    Copy::new(&Folder::of(&["a"]).end(), &target.end()).set("mode", "sync").run().ok();
    assert_eq!(target.names(), [".relais-live-0-1.partial", "a"]);
}
