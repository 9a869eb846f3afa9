//! Azure Blob Storage. A large file is a list of blocks whose ids name the job and the version of the source.
//!
//! Azure has no request that removes uncommitted blocks. It drops them with the next commit, or after a week.
//!
//! Data Lake Storage Gen2 takes the same requests. Its directories are listed like empty blobs.

use super::web::{self, Auth, Request, Web, header, http_time, unquoted};
use super::{Entry, PART, Proof, Settings, Source, Store, Type, Upload, Visitor, as_folder, entra};
use crate::error::{Error, Kind, Result, if_present};
use crate::throttle::Throttle;
use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::Method;
use object_store::azure::{AzureAccessKey, AzureCredential, split_sas};
use relais_formats::{Azure, Verify};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The metadata that names the version of the source.
const STAMP: &str = "x-ms-meta-relaissource";
pub(crate) const BLOCKS_MAX: u64 = 50_000;

pub(crate) struct Container {
    web: Web,
    url: String,
    root: String,
    owner: String,
    /// Azure refuses a blob or block that does not match its MD5.
    proof: Proof,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    blobs: Blobs,
    #[serde(default)]
    next_marker: String,
}

#[derive(Deserialize)]
struct Blobs {
    #[serde(default, rename = "Blob")]
    all: Vec<Blob>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blob {
    name: String,
    properties: Properties,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
}

/// Hadoop and blobfuse mark a folder with an empty blob that has this metadata. Its name can have any case.
fn marks_folder(metadata: &BTreeMap<String, String>) -> bool {
    metadata.iter().any(|(name, value)| name.eq_ignore_ascii_case("hdi_isfolder") && value == "true")
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Properties {
    #[serde(rename = "Content-Length")]
    size: u64,
    #[serde(rename = "Last-Modified")]
    modified: String,
    etag: String,
    #[serde(default)]
    resource_type: String,
    #[serde(default)]
    blob_type: String,
}

/// Only a data lake reports a resource type. Its files exist from their creation and grow with each flush, as append blobs
/// and page blobs do in any account.
fn appears_whole(resource_type: &str, blob_type: &str) -> bool {
    resource_type.is_empty() && !matches!(blob_type, "AppendBlob" | "PageBlob")
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BlockList {
    uncommitted_blocks: Blocks,
}

#[derive(Default, Deserialize)]
struct Blocks {
    #[serde(default, rename = "Block")]
    all: Vec<Block>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Block {
    name: String,
}

/// A data lake is known by its `dfs` host, which has another API. Its `blob` host serves the same files.
fn blob_url(url: &str) -> String {
    const CLOUDS: [&str; 4] =
        ["core.windows.net", "core.usgovcloudapi.net", "core.chinacloudapi.cn", "storage.azure.net"];
    CLOUDS
        .iter()
        .fold(url.to_owned(), |url, cloud| url.replacen(&format!(".dfs.{cloud}/"), &format!(".blob.{cloud}/"), 1))
}

impl Container {
    pub(crate) async fn open(azure: &Azure, settings: Settings) -> Result<Self> {
        let wrong =
            |field| Kind::Fatal.because(format!("the secret in `{field}` is malformed; copy it from Azure again"));
        let credential = match (&azure.access_key, &azure.sas_token) {
            (Some(key), _) => Some(AzureCredential::AccessKey(
                AzureAccessKey::try_new(&settings.token(key)?).map_err(|_| wrong("access_key"))?,
            )),
            (_, Some(sas)) => {
                Some(AzureCredential::SASToken(split_sas(&settings.token(sas)?).map_err(|_| wrong("sas_token"))?))
            }
            _ => None,
        };
        let auth = match &azure.principal {
            Some(principal) => Auth::Entra(entra::Login::new(principal, &settings)?),
            None => Auth::Azure(credential, azure.account.clone()),
        };
        Ok(Self {
            web: Web::new(auth, &settings).await?,
            url: blob_url(&azure.url),
            root: as_folder(&azure.path),
            proof: if settings.verify == Verify::Size { Proof::Size } else { Proof::Md5 },
            owner: settings.owner,
        })
    }

    fn request(&self, method: Method, key: &str) -> Request {
        Request::new(method, &self.url, key).header("x-ms-version", "2023-11-03")
    }

    fn blob(&self, method: Method, name: &str) -> Request {
        self.request(method, &format!("{}{name}", self.root))
    }

    async fn page(&self, folder: &str, marker: &str, size: &str) -> Result<Page> {
        let request = self.request(Method::GET, "").query("restype", "container").query("comp", "list");
        let request = request.query("include", "metadata").query_if_set("prefix", &format!("{}{folder}", self.root));
        self.web.xml(request.query_if_set("marker", marker).query("maxresults", size)).await
    }
}

#[async_trait]
impl Source for Container {
    async fn check(&self, folder: &str) -> Result<()> {
        self.page(folder, "", "1").await.map(drop)
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        let headers = self.web.send(self.blob(Method::HEAD, name)).await?;
        let resource_type = header(&headers, "x-ms-resource-type");
        let is_folder = resource_type == "directory" || header(&headers, "x-ms-meta-hdi_isfolder") == "true";
        let kind = if is_folder { Type::Folder } else { Type::File };
        let appears_whole = appears_whole(resource_type, header(&headers, "x-ms-blob-type"));
        Ok(Entry { kind, appears_whole, ..web::object(name, &headers)? })
    }

    async fn list(&self, folder: &str, visitor: &mut dyn Visitor) -> Result<()> {
        let mut marker = String::new();
        loop {
            let page = self.page(folder, &marker, "1000").await?;
            for Blob { name, properties, metadata } in page.blobs.all {
                let Properties { size, modified, etag, resource_type, blob_type } = properties;
                let is_folder =
                    resource_type == "directory" || (size == 0 && (name.ends_with('/') || marks_folder(&metadata)));
                if !is_folder && let Some(name) = name.strip_prefix(&self.root) {
                    let (modified, tag) = (http_time(&modified), unquoted(&etag));
                    let appears_whole = appears_whole(&resource_type, &blob_type);
                    visitor.visit(Entry {
                        name: name.to_owned(),
                        size,
                        modified,
                        tag,
                        appears_whole,
                        ..Entry::default()
                    })?;
                }
            }
            if page.next_marker.is_empty() {
                return Ok(());
            }
            marker = page.next_marker;
        }
    }

    async fn read(&self, file: &Entry, range: Range<u64>, throttle: &Arc<Throttle>) -> Result<Bytes> {
        self.web.read(self.blob(Method::GET, &file.name), file, range, throttle).await
    }
}

#[async_trait]
impl Store for Container {
    fn address(&self) -> String {
        format!("{}/{}", self.url, self.root)
    }

    fn check_name(&self, name: &str) -> std::result::Result<(), &'static str> {
        if self.root.chars().chain(name.chars()).count() > 1_024 {
            Err("is longer than the 1024 characters that Azure allows")
        } else if name.contains('\\') || name.split('/').any(|part| part.ends_with('.')) {
            Err("contains a backslash or ends with a dot, which Azure would alter")
        } else {
            Ok(())
        }
    }

    async fn is_copy(&self, own: &Entry, source: &Entry) -> Result<bool> {
        let headers = if_present(self.web.send(self.blob(Method::HEAD, &own.name)).await)?;
        Ok(headers.is_some_and(|headers| header(&headers, STAMP) == source.stamp()))
    }

    async fn put(&self, name: &str, source: &Entry, data: Bytes, throttle: &Arc<Throttle>) -> Result<Proof> {
        let request = self.blob(Method::PUT, name).header("x-ms-blob-type", "BlockBlob").header(STAMP, source.stamp());
        self.web.upload(request, data, throttle).await.map(|_| self.proof)
    }

    fn part_size(&self, file_size: u64) -> u64 {
        PART.max(file_size.div_ceil(BLOCKS_MAX))
    }

    async fn begin<'a>(&'a self, name: &'a str, source: &'a Entry) -> Result<Box<dyn Upload + 'a>> {
        let request = self.blob(Method::GET, name).query("comp", "blocklist").query("blocklisttype", "uncommitted");
        let list: BlockList = match self.web.xml(request).await {
            Err(error) if matches!(error.kind, Kind::Missing | Kind::Forbidden) => BlockList::default(),
            Err(error) if rejects_blocks(&error) => BlockList::default(),
            list => list?,
        };
        let stored = list.uncommitted_blocks.all.into_iter().map(|block| block.name).collect();
        Ok(Box::new(BlockUpload { container: self, name, source, stored, emptied: OnceCell::new() }))
    }

    async fn delete(&self, name: &str) -> Result<()> {
        if_present(self.web.send(self.blob(Method::DELETE, name)).await).map(drop)
    }
}

struct BlockUpload<'a> {
    container: &'a Container,
    name: &'a str,
    source: &'a Entry,
    stored: BTreeSet<String>,
    /// Emptying the file a second time would discard the blocks that other parts have stored since.
    emptied: OnceCell<()>,
}

/// A data lake accepts no blocks for a file that was written through its `dfs` API.
fn rejects_blocks(error: &Error) -> bool {
    error.kind == Kind::Conflict && error.message.contains(web::BLOB_OPERATION_NOT_SUPPORTED)
}

impl BlockUpload<'_> {
    /// Replaces the file with an empty blob, which accepts blocks. It has no stamp, so it never passes for a finished copy.
    async fn empty_file(&self) -> Result<()> {
        let request = self.container.blob(Method::PUT, self.name).header("x-ms-blob-type", "BlockBlob");
        self.container.web.send(request.body(Bytes::new())).await.map(drop)
    }

    async fn put_block(&self, part: u64, data: Bytes, throttle: &Arc<Throttle>) -> Result<()> {
        let request = self.container.blob(Method::PUT, self.name).query("comp", "block");
        self.container.web.upload(request.query("blockid", &self.block_id(part)), data, throttle).await.map(drop)
    }

    fn block_id(&self, part: u64) -> String {
        BASE64_STANDARD.encode(format!("{}{}{part:04x}", self.container.owner, self.source.stamp()))
    }
}

#[async_trait]
impl Upload for BlockUpload<'_> {
    fn has(&self, part: u64) -> bool {
        self.stored.contains(&self.block_id(part))
    }

    async fn write(&self, part: u64, data: Bytes, throttle: &Arc<Throttle>) -> Result<()> {
        match self.put_block(part, data.clone(), throttle).await {
            Err(error) if rejects_blocks(&error) => {
                self.emptied.get_or_try_init(|| self.empty_file()).await?;
                self.put_block(part, data, throttle).await
            }
            written => written,
        }
    }

    async fn finish(&self) -> Result<Proof> {
        let Self { container, name, source, .. } = *self;
        let mut list = "<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>".to_owned();
        for part in 0..source.size.div_ceil(container.part_size(source.size)) {
            list += &format!("<Latest>{}</Latest>", self.block_id(part));
        }
        let request = container.blob(Method::PUT, name).query("comp", "blocklist").header(STAMP, source.stamp());
        container.web.send(request.body(list + "</BlockList>")).await?;
        match container.stat(name).await {
            Ok(stored) if stored.size != source.size => Err(Error::damaged()),
            Err(error) if error.kind != Kind::Forbidden => Err(error),
            // Azure has checked each block and the list, so credentials that may only upload lose little.
            _ => Ok(container.proof),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::blob_url;

    #[test]
    fn only_a_dfs_host_of_azure_becomes_a_blob_host() {
        assert_eq!(blob_url("https://a.dfs.core.windows.net/c"), "https://a.blob.core.windows.net/c");
        assert_eq!(blob_url("https://a.dfs.example.org/c"), "https://a.dfs.example.org/c");
    }
}
