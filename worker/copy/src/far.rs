//! The far end of a copy: a store that only another node sees.
//!
//! The [`client`] is a store that sends each call to the [`server`], a second engine on that node. The nodes carry the
//! bytes between them. This file has the messages. A frame is two lengths, a JSON head, and data. Answers carry the
//! number of their call, and come in any order.

pub(crate) mod client;
pub(crate) mod server;

use crate::error::{Error, Kind};
use crate::store::Entry;
use crate::throttle::Throttle;
use bytes::Bytes;
use relais_formats::SOCKET_VARIABLE;
use relais_protocol::time::UnixMs;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

#[derive(Serialize, Deserialize)]
enum Call {
    /// The first call. It says when the first attempt began, if this is a later one.
    Open(Option<UnixMs>),
    Check(String),
    Stat(String),
    Read(Entry, Range<u64>),
    /// Has several answers, each a page. The last one is empty.
    List(String),
    IsCopy(Entry, Entry),
    Put(String, Entry),
    Begin(String, Entry),
    /// A step of the upload that the call with this number has begun.
    Upload(u64, Step),
    /// Forgets that upload, and leaves its parts.
    Close(u64),
    Delete(String),
    Prune(String, String),
    Flush,
    /// Ends all other calls first.
    Sweep(bool),
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Step {
    Matches(u64),
    Write(u64),
    Finish,
    /// Ends the other steps first.
    Abort,
}

/// The answer to [`Call::Begin`].
#[derive(Serialize, Deserialize)]
struct Begun {
    id: Option<String>,
    stored: BTreeSet<u64>,
}

type Answer = Result<serde_json::Value, Error>;

struct Frame<T> {
    number: u64,
    head: T,
    data: Bytes,
}

impl<T: Serialize + DeserializeOwned> Frame<T> {
    async fn write(self, to: &mut OwnedWriteHalf) -> io::Result<()> {
        let head = serde_json::to_vec(&(self.number, &self.head))?;
        let lengths = [head.len(), self.data.len()].map(|length| (length as u64).to_be_bytes());
        to.write_all(&[lengths.as_flattened(), &head].concat()).await?;
        to.write_all(&self.data).await
    }

    async fn read(from: &mut BufReader<OwnedReadHalf>, throttle: &Throttle) -> io::Result<Self> {
        let mut head = vec![0; from.read_u64().await? as usize];
        let mut data = vec![0; from.read_u64().await? as usize];
        from.read_exact(&mut head).await?;
        for chunk in data.chunks_mut(throttle.step()) {
            throttle.pass(from.read_exact(chunk).await?).await;
        }
        let (number, head) = serde_json::from_slice(&head)?;
        Ok(Self { number, head, data: data.into() })
    }
}

/// Connects to this engine's node.
async fn connect() -> Result<(BufReader<OwnedReadHalf>, OwnedWriteHalf), Error> {
    let variable = std::env::var(SOCKET_VARIABLE).unwrap_or_default();
    let (name, token) = variable.split_once(' ').ok_or_else(lost)?;
    let mut stream = UnixStream::connect(format!("\0{name}")).await.map_err(|_| lost())?;
    stream.write_u128(token.parse().map_err(|_| lost())?).await.map_err(|_| lost())?;
    let (reader, writer) = stream.into_split();
    Ok((BufReader::new(reader), writer))
}

fn lost() -> Error {
    Kind::Failed.because("lost the connection to the other node; check `relais nodes`, and retry the job")
}
