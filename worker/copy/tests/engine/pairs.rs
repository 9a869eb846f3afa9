//! Copies between all types of stores.

use crate::run::{Copy, Folder, MIB, Process, THEN, size};
use crate::servers::{self, KEY, with_stores};
use serde_json::json;
use std::process::Command;

#[test]
fn every_pair_of_stores_copies_exactly() {
    let source = Folder::of(&["a b+c%20&<d>#?.txt", "é/日本語", "$(touch x);'`\"*", "-rf", " space ", "Twin", "twin"]);
    source.write("empty", "", THEN);
    source.small_files(size("RELAIS_COPY_FILES", 5));
    source.large_file(size("RELAIS_COPY_MIB", 8) * MIB + 77, 0);
    let count = source.names().len() as u64;
    with_stores(|ends| {
        for from in ends.iter().map(|end| end.at("pairs/source")) {
            Copy::new(&source.end(), &from).run().ok();
            for to in ends.iter().map(|end| end.at(&format!("pairs/{}", from.kind()))) {
                let ended = Copy::new(&from, &to).run().ok();
                println!("{} to {}: {}", from.kind(), to.kind(), ended.costs);
                let proof = if matches!(to.kind(), "s3" | "azure") { "md5" } else { "read_back" };
                assert_eq!(ended.result["verified"], json!({proof: count}));
                assert!(ended.peak < 200_000_000);
                assert_eq!(Copy::new(&from, &to).run().ok().count("same"), count);
                let fetched = Folder::new();
                Copy::new(&to, &fetched.end()).set("mode", "move").run().ok();
                fetched.assert_equals(&source);
            }
        }
    });
}

#[test]
fn a_web_server_is_a_source_for_every_store() {
    let source = Folder::new();
    source.write("no bytes", "", THEN);
    source.large_file(size("RELAIS_COPY_MIB", 8) * MIB + 77, 0);
    let Some(server) = servers::http(&source) else { return };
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
fn listings_continue_over_pages() {
    let source = Folder::new();
    source.small_files(7);
    for (server, option) in [(servers::s3(), "max-keys"), (servers::azure(), "maxresults")] {
        let Some(server) = server else { continue };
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
fn rclone_agrees_with_what_was_uploaded() {
    let Some((server, rclone)) = servers::s3().zip(servers::program("rclone")) else { return };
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
fn gcs_speaks_the_protocol_of_s3() {
    let Some(server) = servers::s3() else { return };
    let (source, bucket) = (Folder::of(&["a", "b/c"]), server.end.with("type", "gcs").at("gcs/"));
    Copy::new(&source.end(), &bucket).run().ok();
    bucket.fetch().assert_equals(&source);
}
