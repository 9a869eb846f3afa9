//! A store that passes each call on to the engine of the far node.

use super::{Answer, Begun, Call, Frame, Step, connect, lost};
use crate::error::{Kind, Result};
use crate::store::{Entry, Opened, PART, Proof, Settings, Source, Store, Upload, Visitor, azure};
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use relais_formats::Service;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;

struct FarStore {
    name: String,
    parts_max: u64,
    calls: mpsc::UnboundedSender<Frame<Call>>,
    next_number: AtomicU64,
    /// The calls that wait for answers; `None` once the connection is lost.
    waiting: Mutex<Option<BTreeMap<u64, mpsc::Sender<Frame<Answer>>>>>,
}

/// Opens the connection `name` on the far node. All that is read from it passes `throttle`.
pub(crate) async fn open(
    name: &str,
    service: &Service,
    settings: &Settings,
    throttle: Arc<Throttle>,
) -> Result<Opened> {
    let (mut reader, mut writer) = connect().await?;
    let (calls, mut unsent) = mpsc::unbounded_channel();
    let parts_max = match service {
        Service::S3(s3) => s3.max_parts.into(),
        Service::Azure(_) => azure::BLOCKS_MAX,
        _ => u64::MAX,
    };
    let (next_number, waiting) = (AtomicU64::new(0), Mutex::new(Some(BTreeMap::new())));
    let store = Arc::new(FarStore { name: name.to_owned(), parts_max, calls, next_number, waiting });
    tokio::spawn(async move {
        while let Some(call) = unsent.recv().await
            && call.write(&mut writer).await.is_ok()
        {}
    });
    let shared = store.clone();
    tokio::spawn(async move {
        while let Ok(answer) = Frame::<Answer>::read(&mut reader, &throttle).await {
            let caller = shared.waiting.lock().as_ref().and_then(|waiting| waiting.get(&answer.number).cloned());
            if let Some(caller) = caller {
                let _ = caller.send(answer).await;
            }
        }
        *shared.waiting.lock() = None;
    });
    let can_write: bool = store.ask(Call::Open(settings.resumes)).await?;
    let store: Arc<dyn Store> = store;
    Ok((store.clone(), can_write.then_some(store)))
}

/// A call that was sent.
struct Sent<'a> {
    store: &'a FarStore,
    number: u64,
    answers: mpsc::Receiver<Frame<Answer>>,
}

impl Sent<'_> {
    async fn answer<T: DeserializeOwned>(&mut self) -> Result<T> {
        serde_json::from_value(self.answers.recv().await.ok_or_else(lost)?.head?).map_err(|_| {
            Kind::Fatal.because(
                "the other node sent an invalid response; make sure that both nodes run the \
                same version",
            )
        })
    }
}

impl Drop for Sent<'_> {
    fn drop(&mut self) {
        if let Some(waiting) = &mut *self.store.waiting.lock() {
            waiting.remove(&self.number);
        }
    }
}

impl FarStore {
    fn send(&self, head: Call, data: Bytes) -> Sent<'_> {
        let (number, (caller, answers)) = (self.next_number.fetch_add(1, Ordering::Relaxed), mpsc::channel(1));
        if let Some(waiting) = &mut *self.waiting.lock()
            && self.calls.send(Frame { number, head, data }).is_ok()
        {
            waiting.insert(number, caller);
        }
        Sent { store: self, number, answers }
    }

    async fn ask<T: DeserializeOwned>(&self, call: Call) -> Result<T> {
        self.send(call, Bytes::new()).answer().await
    }
}

#[async_trait]
impl Source for FarStore {
    async fn check(&self, folder: &str) -> Result<()> {
        self.ask(Call::Check(folder.to_owned())).await
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        self.ask(Call::Stat(name.to_owned())).await
    }

    async fn list(&self, folder: &str, visitor: &mut dyn Visitor) -> Result<()> {
        let mut sent = self.send(Call::List(folder.to_owned()), Bytes::new());
        loop {
            let page: Vec<Entry> = sent.answer().await?;
            if page.is_empty() {
                return Ok(());
            }
            page.into_iter().try_for_each(|entry| visitor.visit(entry))?;
        }
    }

    async fn read(&self, file: &Entry, range: Range<u64>, _: &Arc<Throttle>) -> Result<Bytes> {
        let answer = self.send(Call::Read(file.clone(), range), Bytes::new()).answers.recv().await.ok_or_else(lost)?;
        answer.head.map(|_| answer.data)
    }

    /// A far store does that with each flush.
    async fn close_files(&self) {
        let _: Result<()> = self.ask(Call::Flush).await;
    }
}

#[async_trait]
impl Store for FarStore {
    /// The same path on another machine is another folder.
    fn address(&self) -> String {
        format!("{}:/", self.name)
    }

    /// The far engine checks each name before it writes.
    fn check_name(&self, _: &str) -> std::result::Result<(), &'static str> {
        Ok(())
    }

    async fn is_copy(&self, own: &Entry, source: &Entry) -> Result<bool> {
        self.ask(Call::IsCopy(own.clone(), source.clone())).await
    }

    async fn put(&self, name: &str, source: &Entry, data: Bytes, throttle: &Arc<Throttle>) -> Result<Proof> {
        throttle.pass(data.len()).await;
        self.send(Call::Put(name.to_owned(), source.clone()), data).answer().await
    }

    fn part_size(&self, file_size: u64) -> u64 {
        PART.max(file_size.div_ceil(self.parts_max))
    }

    async fn begin<'a>(&'a self, name: &'a str, source: &'a Entry) -> Result<Box<dyn Upload + 'a>> {
        let mut sent = self.send(Call::Begin(name.to_owned(), source.clone()), Bytes::new());
        let begun = sent.answer().await?;
        Ok(Box::new(FarUpload { store: self, number: sent.number, begun }))
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.ask(Call::Delete(name.to_owned())).await
    }

    async fn prune(&self, top: &str, name: &str) {
        let _: Result<()> = self.ask(Call::Prune(top.to_owned(), name.to_owned())).await;
    }

    async fn flush(&self) -> Result<()> {
        self.ask(Call::Flush).await
    }

    async fn sweep(&self, keep_resumable: bool) {
        let _: Result<()> = self.ask(Call::Sweep(keep_resumable)).await;
    }
}

struct FarUpload<'a> {
    store: &'a FarStore,
    number: u64,
    begun: Begun,
}

impl FarUpload<'_> {
    async fn step<T: DeserializeOwned>(&self, step: Step, data: Bytes) -> Result<T> {
        self.store.send(Call::Upload(self.number, step), data).answer().await
    }
}

impl Drop for FarUpload<'_> {
    fn drop(&mut self) {
        self.store.send(Call::Close(self.number), Bytes::new());
    }
}

#[async_trait]
impl Upload for FarUpload<'_> {
    fn has(&self, part: u64) -> bool {
        self.begun.stored.contains(&part)
    }

    fn id(&self) -> Option<&str> {
        self.begun.id.as_deref()
    }

    async fn matches(&self, part: u64, data: Bytes) -> bool {
        self.step(Step::Matches(part), data).await.unwrap_or(false)
    }

    async fn write(&self, part: u64, data: Bytes, throttle: &Arc<Throttle>) -> Result<()> {
        throttle.pass(data.len()).await;
        self.step(Step::Write(part), data).await
    }

    async fn finish(&self) -> Result<Proof> {
        self.step(Step::Finish, Bytes::new()).await
    }

    async fn abort(&self) {
        let _: Result<()> = self.step(Step::Abort, Bytes::new()).await;
    }
}
