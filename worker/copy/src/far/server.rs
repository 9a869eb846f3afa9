//! The engine on the far node. It carries out calls on one store, and allows only what the job needs.

use super::{Answer, Begun, Call, Frame, Step, connect, lost};
use crate::error::{Kind, Result};
use crate::listing::Listing;
use crate::store::{Entry, Opened, Source, Store, Upload, Visitor, as_folder, is_marker, split};
use crate::throttle::Throttle;
use bytes::Bytes;
use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt};
use relais_formats::{Filter, check_name};
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::mpsc;

const PAGE_ENTRIES: usize = 500;

/// What the job may do in the store.
pub(crate) struct Grant {
    /// The file or folder that the payload names.
    pub(crate) path: String,
    /// The folder for the bad rows of a table.
    pub(crate) bad_rows: Option<String>,
    pub(crate) may_write: bool,
    pub(crate) may_delete: bool,
    /// Listings leave out the folders that it excludes.
    pub(crate) filter: Option<Filter>,
}

impl Grant {
    fn covers(&self, name: &str) -> bool {
        is_below(name, &self.path) || name == self.path
    }

    fn allows(&self, call: &Call) -> bool {
        // A copy looks around a single file, and tries both ends with an empty file there.
        let is_near = |name: &str| is_below(name, split(&self.path).0);
        let is_probe = |name: &str| is_near(name) && is_marker(name);
        let has_bad_rows = |name: &str| {
            self.bad_rows.as_ref().is_some_and(|folder| is_below(name, folder))
                && split(name).1.starts_with(crate::store::BAD_ROWS)
        };
        match call {
            Call::Stat(name)
            | Call::Read(Entry { name, .. }, _)
            | Call::Put(name, _)
            | Call::Begin(name, _)
            | Call::Delete(name)
                if has_bad_rows(name) =>
            {
                true
            }
            Call::Check(name) | Call::Stat(name) | Call::IsCopy(Entry { name, .. }, _) => is_near(name),
            Call::List(name) | Call::Read(Entry { name, .. }, _) => self.covers(name),
            Call::Put(name, _) if is_probe(name) => self.may_delete,
            Call::Put(name, _) | Call::Begin(name, _) => self.may_write && self.covers(name),
            Call::Delete(name) => self.may_delete && (self.covers(name) || is_probe(name)),
            Call::Prune(top, name) => self.may_delete && self.covers(top) && self.covers(name),
            Call::Sweep(_) => self.may_delete || self.bad_rows.is_some(),
            Call::Open(_) | Call::Upload(..) | Call::Close(_) | Call::Flush => true,
        }
    }
}

fn is_below(name: &str, folder: &str) -> bool {
    let rest = name.strip_prefix(&as_folder(folder));
    rest.is_some_and(|rest| rest.is_empty() || check_name(rest.strip_suffix('/').unwrap_or(rest)).is_ok())
}

struct Server {
    grant: Grant,
    opened: Result<Opened>,
    answers: mpsc::Sender<Frame<Answer>>,
    uploads: RefCell<BTreeMap<u64, mpsc::UnboundedSender<Frame<Step>>>>,
    /// It has no limit, because the job's own engine keeps to the bandwidth.
    throttle: Arc<Throttle>,
}

/// Answers calls until the connection ends.
pub(crate) async fn run(grant: Grant, open: impl AsyncFnOnce(Option<UnixMs>) -> Result<Opened>) -> Result<()> {
    let (reader, mut writer) = connect().await?;
    let mut calls = pin!(stream::unfold(reader, |mut reader| async {
        Frame::<Call>::read(&mut reader, &Throttle::default()).await.ok().map(|call| (call, reader))
    }));
    let Some(first @ Frame { head: Call::Open(resumes), .. }) = calls.next().await else { return Ok(()) };
    let (answers, mut unsent) = mpsc::channel::<Frame<Answer>>(4);
    tokio::spawn(async move {
        while let Some(answer) = unsent.recv().await
            && answer.write(&mut writer).await.is_ok()
        {}
    });
    let opened = open(resumes).await;
    let server = Server { grant, opened, answers, uploads: RefCell::default(), throttle: Arc::default() };
    server.handle(first).await;
    side_by_side(calls, |call| matches!(call, Call::Sweep(_)), |call| server.handle(call)).await;
    Ok(())
}

/// Handles each frame as it arrives. Unfinished work is dropped with the last frame, and at each that `interrupts`.
async fn side_by_side<T, F: Future<Output = ()>>(
    mut frames: impl Stream<Item = Frame<T>> + Unpin,
    interrupts: impl Fn(&T) -> bool,
    handle: impl Fn(Frame<T>) -> F,
) {
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            frame = frames.next() => {
                let Some(frame) = frame else { return };
                if interrupts(&frame.head) {
                    running.clear();
                }
                running.push(handle(frame));
            }
            Some(()) = running.next() => {}
        }
    }
}

impl Server {
    async fn answer(&self, number: u64, head: Answer) {
        let _ = self.answers.send(Frame { number, head, data: Bytes::new() }).await;
    }

    async fn handle(&self, call: Frame<Call>) {
        let number = call.number;
        if let Some(answer) = self.perform(call).await.transpose() {
            self.answer(number, answer).await;
        }
    }

    /// Returns the answer, unless the call sends it by itself.
    async fn perform(&self, Frame { number, head, data }: Frame<Call>) -> Result<Option<Value>> {
        let refused =
            || Kind::Fatal.because("the remote node rejected a request that the job's payload doesn't permit");
        if !self.grant.allows(&head) {
            return Err(refused());
        }
        let (source, store) = self.opened.clone()?;
        let store = || store.as_deref().ok_or_else(refused);
        if let Call::Put(name, _) | Call::Begin(name, _) = &head
            && !is_marker(name)
        {
            let bad_name = |problem| Kind::BadName.because(format!("the name {problem}; rename the file"));
            store()?.check_name(name).map_err(bad_name)?;
        }
        match head {
            Call::Open(_) => return Ok(Some(json!(store().is_ok()))),
            Call::Stat(name) => return Ok(Some(json!(source.stat(&name).await?))),
            Call::IsCopy(own, file) => return Ok(Some(json!(store()?.is_copy(&own, &file).await?))),
            Call::Put(name, file) => return Ok(Some(json!(store()?.put(&name, &file, data, &self.throttle).await?))),
            Call::List(folder) => return self.list(number, &*source, &folder).await.map(|()| None),
            Call::Begin(name, file) => return self.upload(number, store()?, &name, &file).await.map(|()| None),
            Call::Read(file, range) => {
                let data = source.read(&file, range, &self.throttle).await?;
                let sent = self.answers.send(Frame { number, head: Ok(Value::Null), data }).await;
                return sent.map(|()| None).map_err(|_| lost());
            }
            Call::Upload(upload, head) => {
                let sent = self.uploads.borrow().get(&upload).ok_or_else(refused)?.send(Frame { number, head, data });
                return sent.map(|()| None).map_err(|_| lost());
            }
            Call::Close(upload) => drop(self.uploads.borrow_mut().remove(&upload)),
            Call::Check(folder) => source.check(&folder).await?,
            Call::Delete(name) => store()?.delete(&name).await?,
            Call::Prune(top, name) => store()?.prune(&top, &name).await,
            Call::Flush => store()?.flush().await?,
            Call::Sweep(keep_resumable) => store()?.sweep(keep_resumable).await,
        }
        Ok(Some(Value::Null))
    }

    async fn list(&self, number: u64, source: &dyn Source, folder: &str) -> Result<()> {
        let mut found = Found { folder, filter: self.grant.filter.as_ref(), listing: Listing::default() };
        source.list(folder, &mut found).await?;
        let mut cursor = found.listing.cursor()?;
        loop {
            let entries = std::iter::from_fn(|| cursor.pop().transpose()).take(PAGE_ENTRIES);
            let page: Vec<Entry> = entries.map(|entry| Ok(entry?.1)).collect::<Result<_>>()?;
            self.answer(number, Ok(json!(page))).await;
            if page.is_empty() {
                return Ok(());
            }
        }
    }

    async fn upload(&self, number: u64, store: &dyn Store, name: &str, file: &Entry) -> Result<()> {
        let upload = store.begin(name, file).await?;
        let (sender, mut steps) = mpsc::unbounded_channel();
        self.uploads.borrow_mut().insert(number, sender);
        let stored = (0..file.size.div_ceil(store.part_size(file.size))).filter(|part| upload.has(*part)).collect();
        self.answer(number, Ok(json!(Begun { id: upload.id().map(str::to_owned), stored }))).await;
        let steps = stream::poll_fn(|context| steps.poll_recv(context));
        side_by_side(steps, |step| *step == Step::Abort, |step| self.step(&*upload, step)).await;
        Ok(())
    }

    async fn step(&self, upload: &dyn Upload, Frame { number, head, data }: Frame<Step>) {
        let answer = match head {
            Step::Matches(part) => Ok(json!(upload.matches(part, data).await)),
            Step::Write(part) => upload.write(part, data, &self.throttle).await.map(Value::from),
            Step::Finish => upload.finish().await.map(|proof| json!(proof)),
            Step::Abort => {
                upload.abort().await;
                Ok(Value::Null)
            }
        };
        self.answer(number, answer).await;
    }
}

struct Found<'a> {
    folder: &'a str,
    filter: Option<&'a Filter>,
    listing: Listing,
}

impl Visitor for Found<'_> {
    fn enters(&self, folder: &str) -> bool {
        !self.filter.zip(folder.strip_prefix(self.folder)).is_some_and(|(filter, name)| filter.excludes_folder(name))
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        self.listing.add("", entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_can_only_be_read_and_only_below_the_path_of_the_job() {
        let grant =
            Grant { path: "export/day".to_owned(), bad_rows: None, may_write: false, may_delete: false, filter: None };
        let reads = |name: &str| grant.allows(&Call::Read(Entry { name: name.to_owned(), ..Entry::default() }, 0..1));
        assert!(reads("export/day") && reads("export/day/a/b"));
        assert!(!["export/days", "export/day/../b", "export/day//b", "/export/day/a", "other"].into_iter().any(reads));
        let name = || "export/day/a".to_owned();
        let refused = [Call::Put(name(), Entry::default()), Call::Delete(name()), Call::List(String::new())];
        assert!(!refused.iter().any(|call| grant.allows(call)));
    }
}
