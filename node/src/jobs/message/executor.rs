//! The executor of `message` steps. An attempt succeeds when every channel has taken the message.
//!
//! The checkpoint says who has it already, so a further attempt sends it only to the others.

use super::letter::Letter;
use super::task::MessageTask;
use crate::jobs::channels::post::{Post, key_in, url_in};
use crate::jobs::channels::smtp;
use crate::jobs::channels::undelivered::{Remedy, Undelivered, because};
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_formats::KeepPattern;
use relais_formats::channel::{Address, Channel};
use relais_protocol::jobs::file::{JobFile, pieces_of};
use relais_protocol::jobs::job::ErrorKind;
use relais_worker::executor::{AttemptResult, Clock, Executor, FetchError, FileStore, StopSignal, Task, run_in_node};
use relais_worker::http_client::HttpClient;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Time for a receiver to take a message, and one with attachments.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
const UPLOAD_LIMIT: Duration = Duration::from_secs(300);
/// A mail is put together in memory, and few servers take a larger one.
const ATTACHED_BYTES_MAX: u64 = 32 << 20;
/// The longest pause that a receiver can ask for, in ms.
const ASKED_PAUSE_MS_MAX: u64 = 60_000;
/// Nobody reads more parts in a chat.
const PARTS_MAX: usize = 10;
/// Slack takes one message a second, and Teams posts cards that arrive together in any order.
const PAUSE_BETWEEN_PARTS: Duration = Duration::from_secs(1);

type Failure = (ErrorKind, String);

/// What the attempts of a job have done so far.
#[derive(Default, Serialize, Deserialize)]
struct Progress {
    delivered: BTreeSet<String>,
    /// By channel: the addresses that lack a mail which others have.
    missed: BTreeMap<String, Vec<String>>,
    /// By channel: how many parts of a long message it has got.
    #[serde(default)]
    parts: BTreeMap<String, usize>,
}

impl Progress {
    fn save(&self, task: &Task) {
        if let Some(save) = &task.input.save_checkpoint {
            save(json!(self).to_string());
        }
    }
}

/// Sends the messages of steps.
pub(crate) struct MessageExecutor {
    clock: Clock,
    files: Arc<dyn FileStore>,
    client: HttpClient,
}

impl Executor for MessageExecutor {
    fn run(self: Arc<Self>, task: Task, stop: StopSignal) -> BoxFuture<'static, AttemptResult> {
        let clock = self.clock.clone();
        run_in_node(task, stop, clock, move |task| async move { self.attempt(task).await }.boxed())
    }
}

impl MessageExecutor {
    pub(crate) fn new(clock: Clock, files: Arc<dyn FileStore>) -> Self {
        Self { clock, files, client: HttpClient::new(None) }
    }

    async fn attempt(&self, task: &Task) -> Result<String, Failure> {
        // The parser's message could quote a secret.
        let input: MessageTask = serde_json::from_str(&task.payload).map_err(|_| {
            (ErrorKind::Spawn, "the dispatcher did not send the channel settings; finish the upgrade".to_owned())
        })?;
        let kept = task.fields.files().map_or(&[][..], Vec::as_slice);
        let selected = select(kept, &input.message.attach).map_err(|why| (ErrorKind::WorkerFinal, why))?;
        let files = self.read(task, selected).await?;
        let checkpoint = task.input.checkpoint.as_deref().unwrap_or_default();
        let mut progress: Progress = serde_json::from_str(checkpoint).unwrap_or_default();

        let mut failures = Vec::new();
        for name in input.channels.keys() {
            if progress.delivered.contains(name) {
                continue;
            }

            let id = format!("message_{}_{name}", task.job);
            let letter =
                Letter { id, at: (self.clock)(), message: &input.message, sender: &input.sender, files: &files };
            match self.send(task, &input, name, &letter, &mut progress).await {
                Ok(()) => drop(progress.delivered.insert(name.clone())),
                Err(undelivered) => {
                    if let Remedy::RetryOnly { missed, .. } = &undelivered.remedy {
                        progress.missed.insert(name.clone(), missed.iter().map(ToString::to_string).collect());
                    }
                    failures.push((name.as_str(), undelivered));
                }
            }
            progress.save(task);
        }

        if failures.is_empty() {
            return Ok(json!({"to": progress.delivered, "attached": files.len()}).to_string());
        }
        let pause_ms = failures.iter().filter_map(|(_, undelivered)| pause_before_retry(&undelivered.remedy)).max();
        tokio::time::sleep(Duration::from_millis(pause_ms.unwrap_or(0).min(ASKED_PAUSE_MS_MAX))).await;
        let kind = if pause_ms.is_some() { ErrorKind::Worker } else { ErrorKind::WorkerFinal };
        Err((kind, describe(&failures, &progress)))
    }

    async fn read(&self, task: &Task, selected: Vec<&JobFile>) -> Result<Vec<(String, Vec<u8>)>, Failure> {
        let mut files = Vec::new();
        for file in selected {
            let content = if file.is_outside() {
                self.read_from_store(task, file).await
            } else {
                self.read_from_ledger(file).await
            };
            let content = content.map_err(|why| (ErrorKind::Worker, format!("can't fetch `{}`: {why}", file.path)))?;
            files.push((file.path.clone(), content));
        }
        Ok(files)
    }

    async fn read_from_ledger(&self, file: &JobFile) -> Result<Vec<u8>, String> {
        let mut content = Vec::new();
        for index in 0..pieces_of(file.size) {
            content.extend_from_slice(&self.files.piece(file.sha256, index).await?);
        }
        if file.size > 0 && relais_spec::job::hash(&content) != file.sha256 {
            return Err("its content does not match the expected hash".to_owned());
        }
        Ok(content)
    }

    async fn read_from_store(&self, task: &Task, file: &JobFile) -> Result<Vec<u8>, String> {
        let folder = tempfile::tempdir_in(&task.work_dir).map_err(|error| error.to_string())?;
        let fetched = self.files.fetch((task.job, task.fence), vec![file.clone()], folder.path().to_owned()).await;
        fetched.map_err(|(FetchError::Failed(why) | FetchError::Lost(why))| why)?;
        tokio::fs::read(folder.path().join(&file.path)).await.map_err(|error| error.to_string())
    }

    async fn send(
        &self,
        task: &Task,
        input: &MessageTask,
        name: &str,
        letter: &Letter<'_>,
        progress: &mut Progress,
    ) -> Result<(), Undelivered> {
        let channel = Channel::parse(&input.channels[name]).map_err(|_| {
            because(
                "this version can't read the channel's settings; reconfigure the channel with `relais channels set`",
            )
        })?;
        // `echo` adds a line end to a value.
        let value_of =
            |secret: &str| input.secrets.get(secret).map_or("", |value| value.trim_end_matches(['\r', '\n']));

        let (address, signed_by, parts) = match channel {
            Channel::Slack(secret) => (Address::Secret(secret), None, letter.slack()),
            Channel::Teams(secret) => (Address::Secret(secret), None, letter.teams()),
            Channel::Webhook { url, secret } => (url, secret, vec![letter.webhook()]),
            Channel::PagerDuty { url, routing_key } => (url, None, vec![letter.pagerduty(value_of(&routing_key))]),
            Channel::Email(settings) => {
                let mut to: Vec<_> = settings.to.iter().map(|mailbox| mailbox.email.clone()).collect();
                if let Some(missed) = progress.missed.get(name) {
                    to.retain(|address| missed.contains(&address.to_string()));
                }
                let secret = settings.login.as_ref().map_or("", |login| value_of(&login.secret));
                let mail = letter.mail(&settings).map_err(because)?.formatted();
                let limit = if letter.files.is_empty() { ANSWER_LIMIT } else { UPLOAD_LIMIT };
                return within(limit, smtp::send(&settings, secret, &self.client, &to, &mail)).await;
            }
        };

        if parts.len() > PARTS_MAX {
            let reason = format!(
                "the text would need {} messages on this channel, but the limit is {PARTS_MAX}; shorten it, or send it by email",
                parts.len()
            );
            return Err(Undelivered { reason, remedy: Remedy::Shorten });
        }

        let url = match address {
            Address::Url(url) => url,
            Address::Secret(secret) => url_in(&secret, value_of(&secret))?,
        };
        let key = signed_by.map(|secret| key_in(&secret, value_of(&secret))).transpose()?;
        let sent_before = progress.parts.get(name).copied().unwrap_or(0);
        for (index, body) in parts.into_iter().enumerate().skip(sent_before) {
            if index > sent_before {
                progress.parts.insert(name.to_owned(), index);
                progress.save(task);
                tokio::time::sleep(PAUSE_BETWEEN_PARTS).await;
            }
            let post = Post { url: url.clone(), key: key.clone(), id: &letter.id, body };
            within(ANSWER_LIMIT, post.send(&self.client, letter.at)).await?;
        }
        Ok(())
    }
}

async fn within(limit: Duration, sending: impl Future<Output = Result<(), Undelivered>>) -> Result<(), Undelivered> {
    let sent = tokio::time::timeout(limit, sending).await;
    sent.unwrap_or_else(|_| Err(because(format!("no response within {} s", limit.as_secs()))))
}

/// Returns the files to attach. A mail without its report would look like a success, so each pattern must match.
fn select<'a>(kept: &'a [JobFile], patterns: &[String]) -> Result<Vec<&'a JobFile>, String> {
    let mut selected = BTreeMap::new();
    for text in patterns {
        let pattern = KeepPattern::new(text);
        let found: Vec<_> = kept.iter().filter(|file| !file.is_folder() && pattern.takes(&file.path)).collect();
        if found.is_empty() {
            return Err(format!(
                "no earlier step produced an artifact matching `{text:.200}`; check `keep`, `needs` \
                and `attach`"
            ));
        }
        selected.extend(found.into_iter().map(|file| (&file.path, file)));
    }

    if selected.values().map(|file| file.size).sum::<u64>() > ATTACHED_BYTES_MAX {
        return Err(
            "the attachments exceed 32 MiB; `copy` them to shared storage and send their location instead".to_owned()
        );
    }
    Ok(selected.into_values().collect())
}

/// Returns `None` if no further try can help.
fn pause_before_retry(remedy: &Remedy) -> Option<u64> {
    match remedy {
        Remedy::Retry { after_ms } => Some(*after_ms),
        Remedy::RetryOnly { deferred, .. } => (!deferred.is_empty()).then_some(0),
        Remedy::Shorten => None,
    }
}

fn describe(failures: &[(&str, Undelivered)], progress: &Progress) -> String {
    let mut parts = Vec::new();
    for (name, Undelivered { reason, .. }) in failures {
        parts.push(format!("delivery to the channel `{name}` failed: {reason}"));
    }
    parts.extend(progress.delivered.iter().map(|name| format!("delivered to `{name}`")));
    let broken = failures.iter().find(|(_, undelivered)| undelivered.remedy != Remedy::Shorten);
    parts.extend(broken.map(|(name, _)| format!("try `relais channels test {name}`")));
    parts.join("; ")
}
