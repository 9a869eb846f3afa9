//! Folders on web servers, which are listed by their index pages.

use crate::proxy::{answer, web_server};
use crate::run::{Copy, End, Folder, MIB, THEN};
use crate::servers;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

const PAGE: &str = "200 OK\r\ncontent-type: text/html; charset=utf-8";

fn site_at(port: u16) -> End {
    End::new(json!({"type": "http", "endpoint": format!("http://127.0.0.1:{port}")}))
}

fn links(names: &[&str]) -> String {
    names.iter().map(|name| format!("<a href=\"{name}\">x</a>")).collect()
}

#[test]
#[ignore = "needs rclone and Python"]
fn a_folder_is_mirrored_with_and_without_ranges() {
    for serve in [servers::http, servers::http_without_ranges] {
        let (source, target) = (Folder::of(&["a", "d/b c", "d/e/f", "tmp/g"]), Folder::of(&["old"]));
        source.write("empty", "", THEN);
        source.large_file(17 * MIB, 0);
        let server = serve(&source);
        let sync = |site: &End| Copy::new(site, &target.end()).set("mode", "sync").set("delete.max", 1).run().ok();
        assert_eq!(sync(&server.end).paths("deleted"), ["old"]);
        target.assert_equals(&source);
        source.write("a", "b", THEN + 5);
        let server = serve(&source);
        assert_eq!(sync(&server.end).paths("copied"), ["a"]);
        assert_eq!(Copy::new(&server.end, &target.end()).set("mode", "check").run().ok().count("same"), 6);
        Copy::new(&server.end, &target.end()).set("mode", "move").run().fails(2, "can't be deleted");

        let part = Folder::new();
        Copy::new(&server.end, &part.end()).set("from.exclude", ["d/**", "large", "empty"]).run().ok();
        assert_eq!(part.names(), ["a", "tmp/g"]);
        Copy::new(&server.end.at("d/"), &part.end().at("all")).set("layout", "merge").run().ok();
        assert_eq!(part.read("all"), "d/b cd/e/f");
    }
}

#[test]
#[ignore = "needs Python"]
fn the_url_of_a_folder_needs_no_slash_at_its_end() {
    let source = Folder::of(&["d/a", "d/e/b"]);
    let server = servers::http_without_ranges(&source);
    for path in ["d", "d/"] {
        let (url, target) = (format!("http://127.0.0.1:{}/{path}", server.port), Folder::new());
        Copy::new(&server.end, &target.end().at("d")).set("from", json!({"url": url})).run().ok();
        target.assert_equals(&source);
    }
}

#[test]
fn bad_and_dead_links_fail_the_job_and_sync_deletes_nothing() {
    let site = site_at(web_server(|request, _| match request.head.split(' ').nth(1).unwrap() {
        "/" => answer(PAGE, &links(&["good", "dead", "closed/", "gone/", "%1B%5B2J", "%FF", "..%5Cup"])),
        "/good" => answer("200 OK", "good"),
        "/closed/" => answer("403 Forbidden", ""),
        _ => answer("404 Not Found", ""),
    }));
    let target = Folder::of(&["gone/kept"]);
    let sync = || Copy::new(&site, &target.end()).set("mode", "sync");
    assert_eq!(sync().run().fails(2, "`skip.when`").count("failed"), 6);
    let ended = sync().set("skip.when", ["bad_name", "missing", "forbidden"]).run().ok();
    assert_eq!(ended.paths("bad_name").len(), 3);
    assert!(ended.paths("missing") == ["dead"] && ended.paths("forbidden") == ["closed", "gone"]);
    target.assert_equals(&Folder::of(&["gone/kept", "good"]));
}

#[test]
fn a_login_form_is_no_empty_folder() {
    let site = site_at(web_server(|request, _| match request.head.starts_with("GET /login/ ") {
        true => answer(PAGE, "<form></form>"),
        false => answer("302 Found\r\nlocation: /login/", ""),
    }));
    let target = Folder::of(&["a"]);
    let copy = Copy::new(&site.at("data/"), &target.end()).set("mode", "sync").set("delete.max", "100%");
    copy.set("delete.allow_empty_source", true).run().fails(2, "not an index page");
    assert_eq!(target.names(), ["a"]);
}

#[test]
fn folders_without_end_fail_the_job_unless_they_are_excluded() {
    let site = site_at(web_server(|_, _| answer(PAGE, &links(&["left/", "right/"]))));
    let target = Folder::new();
    Copy::new(&site, &target.end()).run().fails(2, "more than 100 directories deep");
    Copy::new(&site, &target.end()).set("from.exclude", ["left/**", "right/**"]).run().ok();
}

#[test]
#[ignore = "needs an S3 server"]
fn a_file_without_a_time_is_copied_again_only_if_its_content_changes() {
    let bucket = servers::s3().end.at("timeless");
    let version = Arc::new(AtomicU64::new(1));
    let served = version.clone();
    let site = site_at(web_server(move |request, _| match request.head.starts_with("GET / ") {
        true => answer(PAGE, &links(&["a"])),
        false => answer("200 OK", &served.load(SeqCst).to_string()),
    }));
    let copied = || Copy::new(&site, &bucket).run().ok().count("copied");
    assert_eq!([copied(), copied()], [1, 0]);
    version.store(2, SeqCst);
    assert_eq!((copied(), bucket.fetch().read("a")), (1, "2".to_owned()));
}
