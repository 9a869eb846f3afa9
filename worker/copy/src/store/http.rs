//! A web server as a source: one file, or a folder that has an [`index`] page.

use super::web::{self, Auth, Request, Web};
use super::{Entry, Settings, Source, Type, Visitor, index};
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::throttle::Throttle;
use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use parking_lot::Mutex;
use relais_formats::{Http, check_name};
use reqwest::Response;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::OnceCell;
use xxhash_rust::xxh3::Xxh3;

/// The tag of a file begins with this if the server can't send ranges of one version of it.
const WHOLE: &str = "whole ";
/// How many links of an index page are looked up at a time.
const PROBES_AT_ONCE: usize = 16;
/// How deep folders may be. A server that answers every path with the same page has folders without end.
const DEPTH_MAX: usize = 100;

pub(crate) struct Site {
    web: Web,
    endpoint: String,
    throttle: Arc<Throttle>,
    /// The files that come only whole, by their stamp.
    downloads: Mutex<BTreeMap<String, Arc<Download>>>,
}

/// A file on the node's disk.
struct Download {
    content: OnceCell<File>,
    /// The file is removed when so many more bytes have been read.
    unread: AtomicU64,
}

impl Site {
    pub(crate) async fn open(http: &Http, settings: &Settings, throttle: Arc<Throttle>) -> Result<Self> {
        let authorization = match (&http.login, &http.token) {
            (Some((user, password)), _) => {
                Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{}", settings.secret(password)?))))
            }
            (_, Some(token)) => Some(format!("Bearer {}", settings.token(token)?)),
            _ => None,
        };
        let web = Web::new(Auth::Http(authorization), settings).await?;
        Ok(Self { web, endpoint: http.endpoint.clone(), throttle, downloads: Mutex::default() })
    }

    fn get(&self, name: &str) -> Request {
        Request::new(Method::GET, &self.endpoint, name).header("accept-encoding", "identity")
    }

    /// Asks for the first byte, because signed URLs don't allow HEAD. If the server can't send ranges of one version,
    /// it also returns an answer with the whole file.
    async fn probe(&self, name: &str) -> Result<(Entry, Option<Response>)> {
        let request = self.get(name);
        let response = match self.web.open(&self.get(name).header("range", "bytes=0-0")).await {
            // An empty file has no first byte.
            Err(error) if error.kind == Kind::Changed => self.web.open(&request).await?,
            result => result?,
        };
        if index::is_page(request.url(), &response) {
            return Ok((Entry { name: name.to_owned(), kind: Type::Folder, ..Entry::default() }, None));
        }
        let entry = web::entry(name, response.headers());
        if response.status() != 206 {
            return Ok((entry, Some(response)));
        }
        if entry.size > 0 && !entry.tag.is_empty() {
            return Ok((entry, None));
        }
        let response = self.web.open(&request).await?;
        Ok((web::entry(name, response.headers()), Some(response)))
    }

    /// Saves an answer on the node's disk. The tag of the entry is a hash of the content.
    async fn download(&self, name: &str, mut response: Response) -> Result<(Entry, File)> {
        let (mut file, mut hash, mut size) = (host::scratch_file()?, Xxh3::new(), 0);
        while let Some(chunk) = self.web.chunk(&mut response).await? {
            self.throttle.pass(chunk.len()).await;
            file.write_all(&chunk).map_err(Error::scratch)?;
            hash.update(&chunk);
            size += chunk.len() as u64;
        }
        let tag = format!("{WHOLE}{}", hash.digest128());
        Ok((Entry { size, tag, ..web::entry(name, response.headers()) }, file))
    }

    /// Downloads exactly this version of a file that was listed.
    async fn download_listed(&self, file: &Entry) -> Result<File> {
        let response = self.web.open(&self.get(&file.name)).await?;
        let stated = format!("{WHOLE}{}", web::entry("", response.headers()).tag);
        let (found, content) = self.download(&file.name, response).await?;
        let is_same = found.size == file.size && [stated, found.tag].contains(&file.tag);
        is_same.then_some(content).ok_or_else(Error::changed)
    }

    /// Describes what a link leads to. It keeps no download, because the whole folder may not fit on the disk.
    async fn look_up(&self, name: String) -> Result<Entry> {
        let once = || async {
            match self.probe(&name).await? {
                (entry, None) => Ok(entry),
                (entry, Some(response)) if !entry.tag.is_empty() && response.content_length().is_some() => {
                    Ok(Entry { tag: format!("{WHOLE}{}", entry.tag), ..entry })
                }
                (_, Some(response)) => Ok(self.download(&name, response).await?.0),
            }
        };
        // The job meets these problems again with the file, where `skip` applies to them.
        let found = if check_name(&name).is_ok() { self.web.retry.run(once).await } else { Ok(Entry::default()) };
        match found {
            Ok(entry) => Ok(Entry { name, ..entry }),
            Err(error) if error.kind.skip_reason().is_some() => Ok(Entry { name, ..Entry::default() }),
            Err(error) => Err(error.about(&format!("\"{name:.200}\""))),
        }
    }

    /// Returns the names in a folder. Those of folders end with a slash.
    async fn read_folder(&self, folder: &str) -> Result<BTreeSet<String>> {
        let request = self.get(folder);
        let once = || async {
            let mut response = self.web.open(&request).await?;
            if !index::is_page(request.url(), &response) {
                return Err(
                    Kind::Forbidden.because("the directory has no index page; enable directory listing on the server")
                );
            }
            let page = self.web.document(&mut response).await?;
            Ok(index::names(response.url(), &page))
        };
        self.web.retry.run(once).await
    }
}

#[async_trait]
impl Source for Site {
    async fn check(&self, folder: &str) -> Result<()> {
        // Many servers have no page for a folder.
        if_present(self.web.send(self.get(folder)).await).map(drop)
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        let once = || async {
            let (entry, content) = match self.probe(name).await? {
                (entry, None) => return Ok(entry),
                (_, Some(response)) => self.download(name, response).await?,
            };
            // It stays to the end, because such a URL may answer differently each time.
            let download = Download { content: content.into(), unread: u64::MAX.into() };
            self.downloads.lock().insert(entry.stamp(), Arc::new(download));
            Ok(entry)
        };
        self.web.retry.run(once).await
    }

    async fn list(&self, top: &str, visitor: &mut dyn Visitor) -> Result<()> {
        let mut open = vec![top.to_owned()];
        while let Some(folder) = open.pop() {
            if folder[top.len()..].matches('/').count() > DEPTH_MAX {
                return Err(Kind::Fatal.because(format!(
                    "\"{folder:.60}…\" is more than {DEPTH_MAX} directories deep; if the index pages link to each \
                     other in a loop, exclude this directory"
                )));
            }
            let names = match self.read_folder(&folder).await {
                // A link that leads nowhere does not show that the folder is gone, so `sync` must not delete its files.
                Err(error) if folder != top && matches!(error.kind, Kind::Missing | Kind::Forbidden) => {
                    let name = folder.trim_end_matches('/').to_owned();
                    visitor.visit(Entry { name, kind: Type::Unreadable, ..Entry::default() })?;
                    continue;
                }
                result => result?,
            };
            let describe = |name: String| {
                let name = format!("{folder}{name}");
                async move {
                    match name.strip_suffix('/') {
                        Some(name) => Ok(Entry { name: name.to_owned(), kind: Type::Folder, ..Entry::default() }),
                        None => self.look_up(name).await,
                    }
                }
            };
            let mut entries = stream::iter(names).map(describe).buffer_unordered(PROBES_AT_ONCE);
            while let Some(entry) = entries.try_next().await? {
                // A folder with a bad name is reported as a whole.
                if entry.kind != Type::Folder || check_name(&entry.name).is_err() {
                    visitor.visit(entry)?;
                } else if visitor.enters(&entry.name) {
                    open.push(entry.name + "/");
                }
            }
        }
        Ok(())
    }

    async fn read(&self, file: &Entry, range: Range<u64>, throttle: &Arc<Throttle>) -> Result<Bytes> {
        if !file.tag.starts_with(WHOLE) {
            return self.web.read(self.get(&file.name), file, range, throttle).await;
        }
        let new = || Arc::new(Download { content: OnceCell::new(), unread: file.size.into() });
        let download = self.downloads.lock().entry(file.stamp()).or_insert_with(new).clone();
        let content = download.content.get_or_try_init(|| self.web.retry.run(|| self.download_listed(file))).await?;
        let length = range.end - range.start;
        let mut data = vec![0; length as usize];
        content.read_exact_at(&mut data, range.start).map_err(Error::scratch)?;
        if download.unread.fetch_sub(length, Relaxed) <= length {
            self.downloads.lock().remove(&file.stamp());
        }
        Ok(data.into())
    }
}
