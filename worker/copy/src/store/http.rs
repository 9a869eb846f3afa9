//! One file on a web server, as a source.

use super::web::{self, Auth, Request, Web};
use super::{Entry, Settings, Source};
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::throttle::Throttle;
use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::Method;
use parking_lot::Mutex;
use relais_copy_spec::Http;
use reqwest::Response;
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

pub(crate) struct Site {
    web: Web,
    endpoint: String,
    throttle: Arc<Throttle>,
    /// The whole file, if the server can't send ranges of one version.
    download: Mutex<Option<File>>,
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
        Ok(Self { web, endpoint: http.endpoint.clone(), throttle, download: Mutex::default() })
    }

    fn get(&self, name: &str) -> Request {
        Request::new(Method::GET, &self.endpoint, name).header("accept-encoding", "identity")
    }

    /// Asks for the first byte, because signed URLs don't allow HEAD.
    async fn probe(&self, name: &str) -> Result<Entry> {
        match self.web.open(&self.get(name).header("range", "bytes=0-0")).await {
            Ok(response) if response.status() != 206 => return self.download(name, response).await,
            Ok(response) => {
                let entry = web::entry(name, response.headers());
                if entry.size > 0 && !entry.tag.is_empty() {
                    return Ok(entry);
                }
            }
            // An empty file has no first byte.
            Err(error) if error.kind == Kind::Changed => {}
            Err(error) => return Err(error),
        }
        self.download(name, self.web.open(&self.get(name)).await?).await
    }

    async fn download(&self, name: &str, mut response: Response) -> Result<Entry> {
        let (mut file, mut hash, mut size) = (host::scratch_file()?, Xxh3::new(), 0);
        while let Some(chunk) = self.web.chunk(&mut response).await? {
            self.throttle.pass(chunk.len()).await;
            file.write_all(&chunk).map_err(Error::scratch)?;
            hash.update(&chunk);
            size += chunk.len() as u64;
        }
        *self.download.lock() = Some(file);
        Ok(Entry { size, tag: hash.digest128().to_string(), ..web::entry(name, response.headers()) })
    }
}

#[async_trait]
impl Source for Site {
    async fn check(&self, folder: &str) -> Result<()> {
        // Many servers have no page for a folder.
        if_present(self.web.send(self.get(folder)).await).map(drop)
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        *self.download.lock() = None;
        self.web.retry.run(|| self.probe(name)).await
    }

    async fn read(&self, file: &Entry, range: Range<u64>, throttle: &Arc<Throttle>) -> Result<Bytes> {
        if let Some(download) = &*self.download.lock() {
            let mut data = vec![0; (range.end - range.start) as usize];
            download.read_exact_at(&mut data, range.start).map_err(Error::scratch)?;
            return Ok(data.into());
        }
        self.web.read(self.get(&file.name), file, range, throttle).await
    }
}
