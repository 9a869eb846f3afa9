//! The web page: its document at `/` and at the address of each view, and its files.
//!
//! ```text
//!   /  /nodes  /jobs  /jobs/ID …   the document; browsers revalidate it on each use
//!   /assets/page-HASH.js           a file, named after the hash of its content; browsers keep it
//! ```
//!
//! The page is built from `node/api/page`. The result is kept in the source tree and embedded into the program, so that
//! building Relais needs no other tools. All links are relative to a base that depends on the depth of the address, so
//! the page also works behind a proxy that removes a path prefix. The content security policy allows only files and
//! requests of the same origin, so the document has no inline scripts or styles.
//!
//! The page contains no data and needs no token; its API requests do.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::response::{Body, HandlerResult, Response};
use crate::http::route::RouteError;
use actix_web::http::StatusCode;
use actix_web::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, ETAG, HeaderMap, HeaderName,
    IF_NONE_MATCH, REFERRER_POLICY, VARY,
};
use bytes::Bytes;
use std::sync::LazyLock;
use xxhash_rust::xxh3::xxh3_64;

/// The content security policy: only resources and requests of the same origin. The preview of a picture is a `data:`
/// address, which has no origin, so the picture can't act as the page even in a tab of its own.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
                      connect-src 'self'; base-uri 'self'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";
/// The caching of files with the hash of their content in their name: one year.
const CACHE_FOREVER: &str = "public, max-age=31536000, immutable";
/// Browsers may cache the document, but must revalidate it on each use.
const REVALIDATE: &str = "no-cache";

/// The views with their own address, besides the home page.
const VIEWS: [&str; 16] = [
    "alerts",
    "cluster",
    "nodes",
    "jobs",
    "queues",
    "schedules",
    "workflows",
    "services",
    "failovers",
    "audit",
    "settings",
    "submit",
    "runs",
    "cursors",
    "failures",
    "output",
];

/// A part of the web page that a path selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PageFile {
    /// The document. Holds the number of folders between it and the root.
    Document(usize),
    /// A file, by its name in the document.
    Asset(String),
}

impl PageFile {
    /// Returns the part that has this path, if there is one.
    pub(crate) fn of(path: &str) -> Option<Self> {
        let path = path.strip_prefix('/')?;
        match path.split_once('/') {
            None if path.is_empty() || VIEWS.contains(&path) => Some(Self::Document(0)),
            Some(("jobs" | "nodes" | "workflows" | "runs" | "services", name))
                if !name.is_empty() && !name.contains('/') =>
            {
                Some(Self::Document(1))
            }
            Some(("assets", name)) if !name.contains('/') => Some(Self::Asset(name.to_owned())),
            _ => None,
        }
    }
}

/// A file of the page.
struct Asset {
    /// The name in the source tree, such as `page.js`.
    plain: &'static str,
    content_type: &'static str,
    whole: &'static [u8],
    packed: Option<&'static [u8]>,
    /// The name with the hash of the content.
    hashed: String,
}

impl Asset {
    fn new(
        plain: &'static str,
        content_type: &'static str,
        whole: &'static [u8],
        packed: Option<&'static [u8]>,
    ) -> Self {
        let (stem, ending) = plain.rsplit_once('.').unwrap_or((plain, ""));
        let hashed = format!("{stem}-{:016x}.{ending}", xxh3_64(whole));
        Self { plain, content_type, whole, packed, hashed }
    }

    /// Returns whether `name` is this file, from any version of the page.
    fn is_version(&self, name: &str) -> bool {
        let (stem, ending) = self.plain.rsplit_once('.').unwrap_or((self.plain, ""));
        let hash = name.strip_prefix(stem).and_then(|rest| rest.strip_prefix('-'));
        let hash = hash.and_then(|rest| rest.strip_suffix(ending)).and_then(|rest| rest.strip_suffix('.'));
        hash.is_some_and(|hash| hash.len() == 16 && hash.bytes().all(|digit| digit.is_ascii_hexdigit()))
    }
}

/// The whole page, prepared once.
struct Page {
    /// The document for each depth, with its entity tag.
    documents: [(String, String); 2],
    /// The files that the document names.
    assets: [Asset; 3],
}

macro_rules! built {
    ($file:literal) => {
        include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/page/built/", $file))
    };
}

static PAGE: LazyLock<Page> = LazyLock::new(|| {
    let assets = [
        Asset::new(
            "page.js",
            "text/javascript; charset=utf-8",
            built!("assets/page.js"),
            Some(built!("assets/page.js.gz")),
        ),
        Asset::new(
            "page.css",
            "text/css; charset=utf-8",
            built!("assets/page.css"),
            Some(built!("assets/page.css.gz")),
        ),
        Asset::new("icon.svg", "image/svg+xml", built!("assets/icon.svg"), None),
    ];
    let mut document = String::from_utf8_lossy(built!("index.html")).into_owned();
    for asset in &assets {
        document = document.replace(&format!("assets/{}", asset.plain), &format!("assets/{}", asset.hashed));
    }
    let documents = ["./", "../"].map(|base| {
        let text = document.replace("<base href=\"./\">", &format!("<base href=\"{base}\">"));
        let tag = format!("\"{:016x}\"", xxh3_64(text.as_bytes()));
        (text, tag)
    });
    Page { documents, assets }
});

/// Responds with the document or a file.
pub(crate) fn serve(path: &str, headers: &HeaderMap) -> HandlerResult {
    match PageFile::of(path).ok_or_else(|| RouteError::NotFound.problem("GET", path))? {
        PageFile::Document(depth) => Ok(document(depth, headers)),
        PageFile::Asset(name) => asset(&name, headers),
    }
}

fn document(depth: usize, headers: &HeaderMap) -> Response {
    let (text, tag) = &PAGE.documents[depth.min(PAGE.documents.len() - 1)];
    let known = headers.get(IF_NONE_MATCH).and_then(|tags| tags.to_str().ok()).is_some_and(|tags| tags.contains(tag));
    let (status, body) = if known {
        (StatusCode::NOT_MODIFIED, Bytes::new())
    } else {
        (StatusCode::OK, Bytes::from_static(text.as_bytes()))
    };
    Response::new(status, "text/html; charset=utf-8", Body::Complete(body))
        .with_header(CONTENT_SECURITY_POLICY, POLICY)
        .with_header(REFERRER_POLICY, "same-origin")
        .with_header(HeaderName::from_static("x-frame-options"), "DENY")
        .with_header(CACHE_CONTROL, REVALIDATE)
        .with_header(ETAG, tag)
}

/// Finds a file by its name. During an upgrade, nodes of two versions may answer at the same address. Then a document
/// of one version asks for a file of the other; it gets this version's file, which must not be cached.
fn asset(name: &str, headers: &HeaderMap) -> HandlerResult {
    let exact = PAGE.assets.iter().find(|asset| asset.hashed == name);
    let found = exact.or_else(|| PAGE.assets.iter().find(|asset| asset.is_version(name)));
    let asset = found.ok_or_else(|| {
        Problem::new(ProblemKind::NotFound, format!("the web UI has no file `{name}`; reload the page"))
    })?;
    let packed = asset.packed.filter(|_| accepts_gzip(headers));
    let body = Body::Complete(Bytes::from_static(packed.unwrap_or(asset.whole)));
    let response = Response::new(StatusCode::OK, asset.content_type, body)
        .with_header(CACHE_CONTROL, if exact.is_some() { CACHE_FOREVER } else { "no-store" })
        .with_header(VARY, "Accept-Encoding");
    Ok(if packed.is_some() { response.with_header(CONTENT_ENCODING, "gzip") } else { response })
}

/// Returns whether the client accepts gzip.
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let offers = headers.get_all(ACCEPT_ENCODING).filter_map(|value| value.to_str().ok());
    offers.flat_map(|value| value.split(',')).any(|offer| {
        let mut parts = offer.split(';').map(str::trim);
        let is_gzip = parts.next().is_some_and(|name| name.eq_ignore_ascii_case("gzip"));
        let refused = parts.any(|part| part.strip_prefix("q=").and_then(|q| q.parse().ok()) == Some(0.0));
        is_gzip && !refused
    })
}

#[cfg(test)]
mod tests;
