//! Responses for the web page.

use super::*;
use actix_web::http::header::HeaderValue;

fn ask(path: &str, encoding: Option<&'static str>) -> Result<Response, u16> {
    PageFile::of(path).ok_or(0_u16)?;
    let mut headers = HeaderMap::new();
    if let Some(encoding) = encoding {
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(encoding));
    }
    serve(path, &headers).map_err(|problem| problem.status())
}

fn text(response: &Response) -> String {
    match &response.body {
        Body::Complete(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Body::Stream(_) => String::new(),
    }
}

fn header(response: &Response, name: &HeaderName) -> String {
    let found = response.headers.iter().find(|(known, _)| known == name);
    found.map_or_else(String::new, |(_, value)| value.to_str().unwrap_or_default().to_owned())
}

/// The paths of the files that the document uses.
fn named(document: &str) -> Vec<String> {
    document
        .split('"')
        .filter_map(|part| part.strip_prefix("./assets/"))
        .map(|name| format!("/assets/{name}"))
        .collect()
}

#[test]
fn the_base_of_the_document_depends_on_the_depth_of_its_path() {
    let deep = [("/jobs/0196", "../"), ("/nodes/n1", "../"), ("/services/web", "../")];
    for (path, base) in [("/", "./"), ("/nodes", "./"), ("/jobs", "./"), ("/submit", "./")].into_iter().chain(deep) {
        let page = ask(path, None).unwrap_or_else(|status| panic!("{path}: {status}"));
        assert!(text(&page).contains(&format!("<base href=\"{base}\">")), "{path}");
        assert_eq!(header(&page, &CACHE_CONTROL), "no-cache");
        let policy = header(&page, &CONTENT_SECURITY_POLICY);
        assert!(policy.contains("script-src 'self';") && policy.contains("frame-ancestors 'none'"), "{policy}");
        assert!(!policy.contains("unsafe"), "{policy}");
    }
    for path in ["/x", "/jobs/", "/jobs/a/b", "/nodes/", "/queues/a", "/assets", "/assets/a/b"] {
        assert!(ask(path, None).is_err(), "{path}");
    }
}

#[test]
fn the_document_has_no_inline_scripts_or_styles() {
    let page = text(&ask("/", None).unwrap_or_else(|status| panic!("{status}")));
    for part in page.split("<script").skip(1) {
        let body = part.split_once('>').and_then(|(_, rest)| rest.split("</script>").next());
        assert_eq!(body, Some(""), "{page}");
    }
    assert!(!page.contains("<style") && !page.contains(" style=") && !page.contains("//"), "{page}");
}

#[test]
fn files_have_their_hash_in_the_name_and_are_cached() {
    let page = text(&ask("/", None).unwrap_or_else(|status| panic!("{status}")));
    let files = named(&page);
    assert_eq!(files.len(), 3, "{page}");
    for file in &files {
        let plain = ask(file, None).unwrap_or_else(|status| panic!("{file}: {status}"));
        assert_eq!(header(&plain, &CACHE_CONTROL), CACHE_FOREVER, "{file}");
        assert_eq!(header(&plain, &CONTENT_ENCODING), "");
        let packed = ask(file, Some("br, gzip;q=0.8")).unwrap_or_else(|status| panic!("{file}: {status}"));
        let refused = ask(file, Some("gzip;q=0")).unwrap_or_else(|status| panic!("{file}: {status}"));
        assert_eq!(header(&refused, &CONTENT_ENCODING), "");
        if !file.ends_with(".svg") {
            assert_eq!(header(&packed, &CONTENT_ENCODING), "gzip", "{file}");
        }
    }
}

#[test]
fn files_of_another_version_are_served_without_caching() {
    let other = ask("/assets/page-0123456789abcdef.js", None).unwrap_or_else(|status| panic!("{status}"));
    assert_eq!(header(&other, &CACHE_CONTROL), "no-store");
    for name in ["page.js", "page-0123.js", "page-0123456789abcdeg.js", "x-0123456789abcdef.js", "..%2fCargo.toml"] {
        assert_eq!(ask(&format!("/assets/{name}"), None).err(), Some(404), "{name}");
    }
}

#[test]
fn an_unchanged_document_is_not_sent_again() {
    let page = ask("/", None).unwrap_or_else(|status| panic!("{status}"));
    let mut headers = HeaderMap::new();
    headers.insert(IF_NONE_MATCH, HeaderValue::from_str(&header(&page, &ETAG)).unwrap());
    let again = serve("/", &headers).unwrap_or_else(|_| panic!("an answer"));
    assert_eq!((again.status, text(&again).len()), (StatusCode::NOT_MODIFIED, 0));
    let deeper = serve("/jobs/a", &headers).unwrap_or_else(|_| panic!("an answer"));
    assert_eq!(deeper.status, StatusCode::OK, "the documents differ in their base");
}
