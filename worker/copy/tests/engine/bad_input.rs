//! Hostile names, wrong credentials, and stores that refuse.

use crate::proxy::{answer, web_server};
use crate::run::{Copy, End, Folder};
use crate::servers;
use serde_json::json;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

fn bucket_at(port: u16) -> End {
    End::new(json!({"type": "s3", "endpoint": format!("http://127.0.0.1:{port}"), "bucket": "b"}))
}

/// A bucket that lists `keys`. Some names of keys say how it answers for them.
fn bucket_of(keys: &[&str]) -> End {
    let object = |key| format!("<Contents><Key>{key}</Key><Size>1</Size><ETag>1</ETag><LastModified/></Contents>");
    let objects: String = keys.iter().map(object).collect();
    let list = format!("<List><IsTruncated>false</IsTruncated><EncodingType>url</EncodingType>{objects}</List>");
    bucket_at(web_server(move |request, _| match request.head.split([' ', '?']).take(2).collect::<Vec<_>>()[..] {
        _ if request.head.contains("authorization") => answer("400 Signed", ""),
        ["GET", "/b"] => answer("200 OK", &list),
        [_, "/b/missing"] => answer("404 Not Found", ""),
        [_, "/b/forbidden"] => answer("403 Forbidden", ""),
        [_, "/b/full"] => answer("507 Full", ""),
        ["GET", "/b/changed"] => answer("200 OK\r\netag: 2", "x"),
        _ => answer("200 OK\r\netag: 1", "x"),
    }))
}

#[test]
fn hostile_names_stay_out_of_the_target_and_the_terminal() {
    let outer = Folder::new();
    let (absolute, long) = (outer.join("absolute").display().to_string(), "n".repeat(1_000));
    let bad =
        ["../up", "a/../../up", "..\\up", &absolute, "a//b", "%1B[2J", "%C2%9B2J", "a%0Ab", "a%00b", "%FF", &long];
    let source = bucket_of(&[&bad[..], &["good"]].concat());
    let copy = || Copy::new(&source, &outer.end().at("in"));
    let ended = copy().run().fails(2, "add \"bad_name\" to `skip.when`");
    assert!(!(ended.output + &ended.message).contains(|c: char| c.is_control() && c != '\n'));
    assert_eq!(copy().set("skip.when", ["bad_name"]).run().ok().paths("bad_name").len(), bad.len());
    assert_eq!(outer.names(), ["in/good"]);
}

#[test]
fn the_skip_policy_covers_only_the_source() {
    let (reasons, target) = (["missing", "forbidden", "changed"], Folder::new());
    let copy = || Copy::new(&bucket_of(&reasons), &target.end()).set("limits.files", 1);
    copy().run().fails(1, "changed while it was being read");
    copy().set("skip", json!({"when": reasons, "max": 2})).run().fails(1, "`skip.max`");
    let ended = copy().set("skip.when", reasons).run().ok();
    assert_eq!(reasons.map(|reason| ended.paths(reason)), reasons.map(|reason| [reason]));
    assert!(ended.result["problems"].as_array().unwrap().len() == 3 && target.names().is_empty());
    for (name, code, words) in
        [("forbidden", 2, "403"), ("full", 1, "free some space"), ("y", 1, "doesn't match what was sent")]
    {
        let source = Folder::of(&[name]);
        Copy::new(&source.end(), &bucket_of(&[]))
            .set("mode", "move")
            .set("skip.when", reasons)
            .run()
            .fails(code, words);
        assert_eq!(source.names(), [name]);
    }
}

/// `end` leads to `root`, which is empty.
fn symbolic_links_lead_nowhere(root: &Folder, end: &End) {
    let (outside, target) = (Folder::new(), Folder::new());
    root.write("good", "good", 0);
    outside.write("private", "private", 0);
    symlink(&*outside, root.join("folder")).unwrap();
    symlink(outside.join("private"), root.join("file")).unwrap();
    std::fs::write(root.join(OsStr::from_bytes(b"\xff")), "").unwrap();
    let ended = Copy::new(end, &target.end()).run().fails(2, "not valid UTF-8");
    assert_eq!(ended.paths("not_a_file"), ["file", "folder"]);
    for path in ["file", "folder/", "folder/private"] {
        Copy::new(&end.at(path), &target.end()).run().fails(2, "symbolic link");
    }
    assert_eq!(target.names(), ["good"]);
    Copy::new(&Folder::of(&["file", "folder/new"]).end(), end).run().fails(2, "symbolic link");
    outside.assert_equals(&Folder::of(&["private"]));
}

#[test]
fn symbolic_links_in_a_folder_lead_nowhere() {
    let root = Folder::new();
    symbolic_links_lead_nowhere(&root, &root.end());
}

#[test]
#[ignore = "needs an SFTP server"]
fn symbolic_links_on_an_sftp_server_lead_nowhere() {
    let root = Folder::new();
    symbolic_links_lead_nowhere(&root, &servers::sftp(&root).end);
}

#[test]
#[ignore = "needs rclone"]
fn a_target_that_ignores_case_loses_no_file() {
    let target = Folder::of(&["B"]);
    let server = servers::sftp_without_case(&target);
    let source = Folder::of(&["A", "a", "b"]);
    let ended = Copy::new(&source.end(), &server.end).set("mode", "sync").set("skip.when", ["bad_name"]).run().ok();
    assert_eq!(ended.paths("bad_name"), ["a"]);
    target.assert_equals(&Folder::of(&["A", "B"]));
}

#[test]
#[ignore = "needs an SFTP server"]
fn a_move_into_the_same_folder_by_another_way_is_refused() {
    let folder = Folder::of(&["a"]);
    let server = servers::sftp(&folder);
    Copy::new(&folder.end(), &server.end).set("mode", "move").run().fails(2, "overlap");
    assert_eq!(folder.names(), ["a"]);
}

#[test]
fn redirects_carry_no_credentials_to_another_server() {
    let other = web_server(|request, _| answer("200 OK", &request.head));
    let first = web_server(move |request, _| match request.head.contains("Bearer hunter2") {
        true => answer(&format!("302 Found\r\nlocation: http://127.0.0.1:{other}/there"), ""),
        false => answer("401 Who", ""),
    });
    let site = End::new(json!({"type": "http", "endpoint": format!("http://127.0.0.1:{first}")})).at("a");
    let target = Folder::new();
    Copy::new(&site, &target.end()).run().fails(2, "credentials");
    Copy::new(&site.secret("token", "hunter2\n"), &target.end()).run().ok();
    assert!(target.read("a").starts_with("GET /there") && !target.read("a").contains("hunter2"));
    Copy::new(&site, &target.end())
        .set("from", json!({"url": format!("http://127.0.0.1:{other}/b%20c?d=e")}))
        .run()
        .ok();
    assert!(target.read("b c").starts_with("GET /b%20c?d=e "));
}

#[test]
fn a_redirect_to_a_non_ascii_path_is_followed() {
    let port = web_server(|request, _| match request.head.starts_with("GET /M%C3%A4rz.csv ") {
        true => answer("200 OK", "moved"),
        false => answer("302 Found\r\nlocation: /März.csv", ""),
    });
    let site = End::new(json!({"type": "http", "endpoint": format!("http://127.0.0.1:{port}")})).at("a");
    let target = Folder::new();
    Copy::new(&site, &target.end()).run().ok();
    assert_eq!(target.read("a"), "moved");
}

#[test]
fn wrong_connections_say_what_to_do() {
    let folder = Folder::new();
    folder.end().test().ok();
    folder.end().with("path", json!(folder.join("unmounted"))).test().fails(1, "create or mount it");
    let behind = web_server(|_, _| answer("403 Forbidden\r\ndate: Thu, 02 Jan 2020 00:00:00 GMT", ""));
    bucket_at(behind).test().fails(1, "NTP");
}

#[test]
#[ignore = "needs S3, Azure and SFTP servers"]
fn wrong_connections_to_servers_say_what_to_do() {
    let folder = Folder::new();
    let read = |end: End| Copy::new(&end.at("typo"), &folder.end()).run();
    for (server, key, place) in
        [(servers::s3(), "secret_access_key", "bucket"), (servers::azure(), "access_key", "container")]
    {
        read(server.end.clone()).fails(1, "check the path");
        read(server.end.secret(key, "d3Jvbmc=")).fails(2, "credentials");
        read(server.end.with(place, "absent")).fails(2, &format!("create the {place}"));
    }
    let (server, other) = (servers::sftp(&folder), servers::ssh_keys());
    read(server.end.with("path", json!(folder.join("absent")))).fails(2, "doesn't exist on the server");
    read(server.end.with("host_key", other.read("host.pub"))).fails(2, "`host_key`");
    read(server.end.secret("private_key", &other.read("user"))).fails(2, "rejected the login");
}
