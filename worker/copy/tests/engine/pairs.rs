//! Copies between all types of stores.

use crate::run::{Copy, End, Folder, MIB, Process, THEN, size};
use crate::servers::{self, KEY, on_every_store, with_stores};
use serde_json::json;
use std::process::Command;

/// Makes files with odd names, an empty one, many small ones and a large one.
fn samples() -> Folder {
    let folder = Folder::of(&["a b+c%20&<d>#?.txt", "é/日本語", "$(touch x);'`\"*", "-rf", " space ", "Twin", "twin"]);
    folder.write("empty", "", THEN);
    folder.small_files(size("RELAIS_COPY_FILES", 5));
    folder.large_file(size("RELAIS_COPY_MIB", 8) * MIB + 77, 0);
    folder
}

/// Copies `from`, which has the files of `samples`, to each of the `stores`, and compares what arrives.
fn copy_to_each(stores: &[End], from: &End, samples: &Folder) {
    let count = samples.names().len() as u64;
    for to in stores.iter().map(|end| end.at(&format!("pairs/from-{}", from.kind()))) {
        let ended = Copy::new(from, &to).run().ok();
        println!("{} to {}: {}", from.kind(), to.kind(), ended.costs);
        let proof = if matches!(to.kind(), "s3" | "azure") { "md5" } else { "read_back" };
        assert_eq!(ended.result["verified"], json!({proof: count}));
        assert!(ended.peak < 200_000_000);
        assert_eq!(Copy::new(from, &to).run().ok().count("same"), count);
        to.fetch().assert_equals(samples);
    }
}

fn store_is_a_source(kind: &str) {
    with_stores(|stores| {
        let store = stores.iter().find(|store| store.kind() == kind).unwrap();
        let (samples, from) = (samples(), store.at("pairs/source"));
        Copy::new(&samples.end(), &from).run().ok();
        copy_to_each(stores, &from, &samples);
    });
}

on_every_store!(a_folder_is_a_source);
fn a_folder_is_a_source(stores: &[End]) {
    let samples = samples();
    copy_to_each(stores, &samples.end(), &samples);
}

#[test]
#[ignore = "long: all pairs of stores; needs their servers"]
fn s3_is_a_source_for_every_store() {
    store_is_a_source("s3");
}

#[test]
#[ignore = "long: all pairs of stores; needs their servers"]
fn azure_is_a_source_for_every_store() {
    store_is_a_source("azure");
}

#[test]
#[ignore = "long: all pairs of stores; needs their servers"]
fn sftp_is_a_source_for_every_store() {
    store_is_a_source("sftp");
}

#[test]
#[ignore = "long: all pairs of stores; needs their servers"]
fn a_web_server_is_a_source_for_every_store() {
    let samples = samples();
    let server = servers::http(&samples);
    with_stores(|stores| copy_to_each(stores, &server.end, &samples));
}

on_every_store!(a_move_empties_its_source);
fn a_move_empties_its_source(stores: &[End]) {
    let samples = samples();
    for from in stores.iter().map(|end| end.at("emptied/")) {
        let moved = Folder::new();
        Copy::new(&samples.end(), &from).run().ok();
        Copy::new(&from, &moved.end()).set("mode", "move").run().ok();
        moved.assert_equals(&samples);
        assert!(from.fetch().names().is_empty());
    }
}

#[test]
#[ignore = "needs rclone, and S3, Azure and SFTP servers"]
fn one_file_of_a_web_server_is_verified_as_asked() {
    let source = Folder::new();
    source.write("no bytes", "", THEN);
    source.large_file(8 * MIB + 77, 0);
    let server = servers::http(&source);
    with_stores(|ends| {
        for to in ends.iter().map(|end| end.at("web/")) {
            Copy::new(&server.end.at("no bytes"), &to).set("verify", "size").run().ok();
            let ended = Copy::new(&server.end.at("large"), &to).set("verify", "read_back").run().ok();
            assert_eq!(ended.result["verified"], json!({"read_back": 1}));
            to.fetch().assert_equals(&source);
        }
    });
}

#[test]
#[ignore = "needs S3 and Azure servers"]
fn listings_continue_over_pages() {
    let source = Folder::new();
    source.small_files(7);
    for (server, option) in [(servers::s3(), "max-keys"), (servers::azure(), "maxresults")] {
        Copy::new(&source.end(), &server.end.at("pages")).run().ok();
        let port = crate::proxy::web_server(move |request, _| {
            let url = request.head.split(' ').nth(1).unwrap().replace("&maxresults=1000", "");
            let Some((_, query)) = url.split_once('?') else { return request.forward(server.port) };
            crate::proxy::answer(
                "200 OK",
                &server.request("GET", &format!("data?{query}&{option}=3")).unwrap_or_default().1,
            )
        });
        server.via(port).at("pages").fetch().assert_equals(&source);
    }
}

#[test]
#[ignore = "needs rclone and an S3 server"]
fn rclone_agrees_with_what_was_uploaded() {
    let (server, rclone) = (servers::s3(), servers::program("rclone"));
    let (small, large, home) = (Folder::of(&["a b+c%20é"]), Folder::new(), Folder::new());
    small.small_files(size("RELAIS_COPY_FILES", 5));
    large.large_file(size("RELAIS_COPY_MIB", 9) * MIB, 0);
    let rclone = |arguments: &[&str], source: &Folder, path: &str| {
        let mut command = Command::new(&rclone);
        command.env_clear().env("HOME", &*home).args(arguments).arg(&**source).arg(format!(":s3:data/{path}"));
        command.args(["--quiet", "--s3-provider=SeaweedFS", "--s3-access-key-id=tests", "--s3-secret-access-key", KEY]);
        let (code, _, costs) =
            Process::spawn(command.arg(format!("--s3-endpoint=http://127.0.0.1:{}", server.port))).measure();
        assert_eq!(code, Some(0));
        costs
    };
    for (name, source) in [("small", &small), ("large", &large)] {
        println!("{name}, Relais: {}", Copy::new(&source.end(), &server.end.at(name)).run().ok().costs);
        if std::env::var_os("RELAIS_COPY_RCLONE").is_some() {
            println!("{name}, rclone: {}", rclone(&["copy", "--transfers=16"], source, &format!("rclone/{name}")));
        }
        rclone(&["check", "--download"], source, name);
    }
}

#[test]
#[ignore = "needs an S3 server"]
fn gcs_speaks_the_protocol_of_s3() {
    let server = servers::s3();
    let (source, bucket) = (Folder::of(&["a", "b/c"]), server.end.with("type", "gcs").at("gcs/"));
    Copy::new(&source.end(), &bucket).run().ok();
    bucket.fetch().assert_equals(&source);
}
