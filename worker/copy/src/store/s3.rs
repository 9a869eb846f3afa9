//! S3 and compatible stores. A large file is a multipart upload, which a later attempt finds by its key.

use super::web::{self, Auth, Problem, Request, Web, header, unquoted};
use super::{Entry, LEFTOVER_AGE_MS, PART, Proof, Settings, Source, Store, Upload, Visitor, as_folder, part_range};
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use http::Method;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use relais_formats::{KeyId, S3, Verify};
use relais_protocol::time::UnixMs;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The metadata that names the version of the source.
const STAMP: &str = "x-amz-meta-relais-source";
/// How far the store's clock can be behind that of a node whose signatures it accepts.
const SKEW_MS: u64 = 15 * 60_000;

pub(crate) struct Bucket {
    web: Web,
    url: String,
    root: String,
    max_parts: u64,
    object_headers: Vec<(&'static str, String)>,
    settings: Settings,
    unfinished: Mutex<BTreeMap<String, Unfinished>>,
}

#[derive(Clone)]
enum Unfinished {
    /// The store may have created an upload whose id has not arrived. These uploads were there before.
    Requested(Vec<Started>),
    Open(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    contents: Vec<Object>,
    is_truncated: bool,
    #[serde(default)]
    next_continuation_token: String,
    #[serde(default)]
    encoding_type: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Object {
    key: String,
    size: u64,
    last_modified: String,
    #[serde(default)]
    e_tag: String,
}

#[derive(Deserialize)]
struct Uploads {
    #[serde(default, rename = "Upload")]
    uploads: Vec<Started>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Started {
    key: String,
    upload_id: String,
    #[serde(default)]
    initiated: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Parts {
    part: Vec<Part>,
    is_truncated: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Part {
    part_number: u16,
    size: u64,
    e_tag: String,
}

impl Bucket {
    pub(crate) async fn open(s3: &S3, settings: Settings) -> Result<Self> {
        let key = |(id, key): &(KeyId, _)| -> Result<_> {
            let key_id = match id {
                KeyId::Plain(id) => id.clone(),
                KeyId::Secret(id) => settings.token(id)?,
            };
            let token = s3.session_token.as_ref().map(|token| settings.token(token)).transpose()?;
            Ok(AwsCredential { key_id, secret_key: settings.secret(key)?.to_owned(), token })
        };
        let web = Web::new(Auth::S3(s3.key.as_ref().map(key).transpose()?, s3.region.clone()), &settings).await?;
        let (url, root) = (s3.url.clone(), as_folder(&s3.path));
        Ok(Self {
            web,
            url,
            root,
            max_parts: s3.max_parts.into(),
            object_headers: s3.object_headers.clone(),
            settings,
            unfinished: Mutex::default(),
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.root)
    }

    fn object(&self, method: Method, name: &str) -> Request {
        Request::new(method, &self.url, &self.key(name))
    }

    /// Returns the request that makes an object, or begins its upload.
    fn new_object(&self, method: Method, name: &str, source: &Entry) -> Request {
        let request = self.object(method, name).header(STAMP, source.stamp());
        self.object_headers.iter().fold(request, |request, (name, value)| request.header(name, value))
    }

    fn listing(&self, prefix: &str) -> Request {
        Request::new(Method::GET, &self.url, "").query_if_set("prefix", &self.key(prefix))
    }

    /// Sends an object or a part, and returns its ETag.
    async fn upload(&self, request: Request, data: Bytes, throttle: &Arc<Throttle>) -> Result<(String, Proof)> {
        let (headers, md5) = self.web.upload(request, data, throttle).await?;
        let etag = unquoted(header(&headers, "etag"));
        let is_confirmed = md5.is_some_and(|md5| md5.eq_ignore_ascii_case(&etag) || web::is_kms(&headers));
        Ok((etag, if is_confirmed { Proof::Md5 } else { Proof::Size }))
    }

    /// Lists the unfinished uploads of one key. A store that refuses this still takes new ones.
    async fn uploads(&self, name: &str) -> Result<Vec<Started>> {
        match self.web.xml::<Uploads>(self.listing(name).query("uploads", "")).await {
            Ok(found) => Ok(found.uploads.into_iter().filter(|upload| upload.key == self.key(name)).collect()),
            Err(error) if error.kind == Kind::Failed => Err(error),
            Err(_) => Ok(Vec::new()),
        }
    }

    /// Returns the ETags of the stored parts that have the right size.
    async fn parts(&self, name: &str, id: &str, size: u64) -> Result<BTreeMap<u64, String>> {
        let (mut parts, mut marker) = (BTreeMap::new(), 0);
        loop {
            let request = self.object(Method::GET, name).query("uploadId", id);
            let page: Parts = self.web.xml(request.query("part-number-marker", &marker.to_string())).await?;
            let before = marker;
            for part in page.part {
                marker = marker.max(part.part_number);
                let index = u64::from(part.part_number.saturating_sub(1));
                let range = part_range(index, self.part_size(size), size);
                if !range.is_empty() && part.size == range.end - range.start {
                    parts.insert(index, unquoted(&part.e_tag));
                }
            }
            if !page.is_truncated || marker == before {
                return Ok(parts);
            }
        }
    }

    async fn create(&self, name: &str, source: &Entry, others: Vec<Started>) -> Result<String> {
        let request = self.new_object(Method::POST, name, source).query("uploads", "").body("");
        let once = || async {
            // The answer to the last try may have been lost.
            self.abort(name).await;
            self.unfinished.lock().insert(name.to_owned(), Unfinished::Requested(others.clone()));
            self.web.xml_once::<Started>(&request).await
        };
        Ok(self.web.retry.run(once).await?.upload_id)
    }

    async fn abort(&self, name: &str) {
        let unfinished = self.unfinished.lock().get(name).cloned();
        match unfinished {
            Some(Unfinished::Open(id)) => self.abort_id(name, &id).await,
            Some(Unfinished::Requested(others)) => {
                for upload in self.uploads(name).await.unwrap_or_default() {
                    if others.iter().all(|other| other.upload_id != upload.upload_id) {
                        self.abort_id(name, &upload.upload_id).await;
                    }
                }
            }
            None => {}
        }
        self.unfinished.lock().remove(name);
    }

    /// A failure leaves the upload to a later copy.
    async fn abort_id(&self, name: &str, id: &str) {
        let _ = self.web.send(self.object(Method::DELETE, name).query("uploadId", id)).await;
    }
}

#[async_trait]
impl Source for Bucket {
    async fn check(&self, folder: &str) -> Result<()> {
        let request = self.listing(folder).query("list-type", "2").query("max-keys", "1");
        self.web.xml::<Page>(request).await.map(drop)
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        let headers = self.web.send(self.object(Method::HEAD, name)).await?;
        let entry = Entry { appears_whole: true, ..web::object(name, &headers)? };
        // Stores on top of a file system answer for folders, too.
        let is_folder = entry.size == 0 && header(&headers, "content-type").contains("directory");
        Ok(if is_folder { Entry { kind: super::Type::Folder, ..entry } } else { entry })
    }

    async fn list(&self, folder: &str, visitor: &mut dyn Visitor) -> Result<()> {
        let mut token = String::new();
        loop {
            let request = self.listing(folder).query("list-type", "2").query("encoding-type", "url");
            let page: Page = self.web.xml(request.query_if_set("continuation-token", &token)).await?;
            for Object { mut key, size, last_modified, e_tag } in page.contents {
                if page.encoding_type == "url" {
                    key = percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned();
                }
                if let Some(name) = key.strip_prefix(&self.root)
                    && (size > 0 || !key.ends_with('/'))
                {
                    // Headers have only whole seconds, and the two must agree.
                    let modified =
                        UnixMs::parse_rfc3339(&last_modified).ok().map(|time| UnixMs(time.0 / 1_000 * 1_000));
                    visitor.visit(Entry {
                        appears_whole: true,
                        name: name.to_owned(),
                        size,
                        modified,
                        tag: unquoted(&e_tag),
                        ..Entry::default()
                    })?;
                }
            }
            if !page.is_truncated {
                return Ok(());
            }
            if page.next_continuation_token.is_empty() || page.next_continuation_token == token {
                return Err(Kind::Fatal.because(
                    "the storage service didn't return the next page of the listing; the service must support ListObjectsV2",
                ));
            }
            token = page.next_continuation_token;
        }
    }

    async fn read(&self, file: &Entry, range: Range<u64>, throttle: &Arc<Throttle>) -> Result<Bytes> {
        self.web.read(self.object(Method::GET, &file.name), file, range, throttle).await
    }
}

#[async_trait]
impl Store for Bucket {
    fn address(&self) -> String {
        format!("{}/{}", self.url, self.root)
    }

    fn check_name(&self, name: &str) -> std::result::Result<(), &'static str> {
        if self.key(name).len() > 1_024 { Err("is longer than the 1024 bytes that S3 allows") } else { Ok(()) }
    }

    async fn is_copy(&self, own: &Entry, source: &Entry) -> Result<bool> {
        let headers = if_present(self.web.send(self.object(Method::HEAD, &own.name)).await)?;
        Ok(headers.is_some_and(|headers| header(&headers, STAMP) == source.stamp()))
    }

    async fn put(&self, name: &str, source: &Entry, data: Bytes, throttle: &Arc<Throttle>) -> Result<Proof> {
        Ok(self.upload(self.new_object(Method::PUT, name, source), data, throttle).await?.1)
    }

    fn part_size(&self, file_size: u64) -> u64 {
        PART.max(file_size.div_ceil(self.max_parts))
    }

    async fn begin<'a>(&'a self, name: &'a str, source: &'a Entry) -> Result<Box<dyn Upload + 'a>> {
        let others = self.uploads(name).await?;
        let mut best: Option<(String, BTreeMap<u64, String>)> = None;
        for upload in &others {
            let began = UnixMs::parse_rfc3339(&upload.initiated).unwrap_or_else(|_| host::now());
            if self.settings.resumes.is_some_and(|first| began.plus(SKEW_MS) >= first) {
                match self.parts(name, &upload.upload_id, source.size).await {
                    Ok(parts) if best.as_ref().is_none_or(|(_, most)| most.len() <= parts.len()) => {
                        best = Some((upload.upload_id.clone(), parts));
                    }
                    Err(error) if error.kind == Kind::Failed => return Err(error),
                    _ => {}
                }
            } else if host::now().since(began) > LEFTOVER_AGE_MS {
                self.abort_id(name, &upload.upload_id).await;
            }
        }
        // Without a part, nothing shows that the upload belongs to this version of the source.
        if let Some((id, _)) = best.take_if(|(_, parts)| parts.is_empty()) {
            self.abort_id(name, &id).await;
        }
        let (id, parts) = match best {
            Some(found) => found,
            None => (self.create(name, source, others).await?, BTreeMap::new()),
        };
        self.unfinished.lock().insert(name.to_owned(), Unfinished::Open(id.clone()));
        let proof = Mutex::new(if self.settings.verify == Verify::Size { Proof::Size } else { Proof::Md5 });
        Ok(Box::new(Multipart { bucket: self, name, source, id, parts: Mutex::new(parts), proof }))
    }

    async fn delete(&self, name: &str) -> Result<()> {
        if_present(self.web.send(self.object(Method::DELETE, name)).await).map(drop)
    }

    async fn sweep(&self, keep_resumable: bool) {
        if !keep_resumable {
            let names: Vec<String> = self.unfinished.lock().keys().cloned().collect();
            join_all(names.iter().map(|name| self.abort(name))).await;
        }
    }
}

struct Multipart<'a> {
    bucket: &'a Bucket,
    name: &'a str,
    source: &'a Entry,
    id: String,
    /// The ETags of the stored parts.
    parts: Mutex<BTreeMap<u64, String>>,
    /// The weakest proof of a part.
    proof: Mutex<Proof>,
}

#[async_trait]
impl Upload for Multipart<'_> {
    fn has(&self, part: u64) -> bool {
        self.parts.lock().contains_key(&part)
    }

    fn id(&self) -> Option<&str> {
        Some(&self.id)
    }

    async fn matches(&self, part: u64, data: Bytes) -> bool {
        let md5 = web::hex(web::md5(data).await);
        self.parts.lock().get(&part).is_some_and(|etag| etag.eq_ignore_ascii_case(&md5))
    }

    async fn write(&self, part: u64, data: Bytes, throttle: &Arc<Throttle>) -> Result<()> {
        let request = self.bucket.object(Method::PUT, self.name).query("partNumber", &(part + 1).to_string());
        let (etag, proof) = self.bucket.upload(request.query("uploadId", &self.id), data, throttle).await?;
        self.parts.lock().insert(part, etag);
        let mut weakest = self.proof.lock();
        *weakest = proof.min(*weakest);
        Ok(())
    }

    async fn finish(&self) -> Result<Proof> {
        let mut list = "<CompleteMultipartUpload>".to_owned();
        for (part, etag) in self.parts.lock().iter() {
            let etag = quick_xml::escape::escape(etag);
            list += &format!("<Part><PartNumber>{}</PartNumber><ETag>\"{etag}\"</ETag></Part>", part + 1);
        }
        let request = self.bucket.object(Method::POST, self.name).query("uploadId", &self.id);
        let request = request.header("content-type", "application/xml").body(list + "</CompleteMultipartUpload>");
        let once = || async {
            // This request can fail after the store has answered 200.
            match self.bucket.web.xml_once::<Problem>(&request).await?.code.as_str() {
                "" => Ok(()),
                code => Err(Kind::Transient
                    .because(format!("the multipart upload couldn't be completed ({code:.80}); retry the job"))),
            }
        };
        // The upload is also gone if it was completed and the answer was lost.
        let is_gone = if_present(self.bucket.web.retry.run(once).await)?.is_none();
        self.bucket.unfinished.lock().remove(self.name);
        let stored = match self.bucket.stat(self.name).await {
            // The credentials may only upload. The store has checked each part and the list.
            Err(error) if error.kind == Kind::Forbidden && !is_gone => return Ok(*self.proof.lock()),
            stored => stored?,
        };
        if stored.size != self.source.size || (is_gone && !self.bucket.is_copy(&stored, self.source).await?) {
            return Err(Error::damaged());
        }
        Ok(*self.proof.lock())
    }

    async fn abort(&self) {
        self.bucket.abort(self.name).await;
    }
}
