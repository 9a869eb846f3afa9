//! Decides on the dispatcher what a step must mask because of the files that earlier steps have kept.
//!
//! The dispatcher searches the files for the secrets of those steps. A secret that is not in them stays on the dispatcher,
//! and changes no result. A node or a queue that may not have a secret gets only what the files give away anyway.

use crate::base::node::Node;
use crate::cluster::secret_keys::SecretKeys;
use crate::jobs::secrets::{Access, OPENED_BYTES_MAX};
use parking_lot::Mutex;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::secret::{Plaintext, SealedFor};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::file::{FILES_BYTES_MAX, JobFile, pieces_of};
use relais_protocol::jobs::job::Job;
use relais_worker::executor::InputError;
use relais_worker::mask::traces;
use relais_workflow::Versions;
use relais_workflow::files::earlier_secrets::EarlierSecrets;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The findings of so many steps are remembered, so that all items of a step share one search.
const SEARCHES_KEPT: usize = 64;

/// Searches kept files for secrets.
pub(crate) struct ArtifactSecrets {
    node: Arc<Node>,
    keys: Arc<SecretKeys>,
    versions: Arc<Versions>,
    /// The one that was used last comes first.
    searches: Mutex<VecDeque<Arc<Search>>>,
}

/// The search for one step of a run.
struct Search {
    run: JobId,
    step: String,
    /// A continued run can give the same step other files.
    files: Vec<JobFile>,
    findings: OnceCell<Vec<Finding>>,
}

/// A secret that is in the files, or may be.
struct Finding {
    name: String,
    value: Plaintext,
    /// What the files show of it.
    traces: Vec<Plaintext>,
}

impl ArtifactSecrets {
    /// Creates the service.
    pub(crate) fn new(node: Arc<Node>, keys: Arc<SecretKeys>) -> Self {
        Self { node, keys, versions: Arc::default(), searches: Mutex::default() }
    }

    /// Adds to the secrets that an attempt masks.
    pub(crate) async fn add_to(&self, masked: &mut Vec<Plaintext>, access: &mut Access<'_>) -> Result<(), InputError> {
        let job = access.job;
        let Some(search) = self.search_for(job) else { return Ok(()) };

        for finding in search.findings.get_or_try_init(|| self.find(job)).await? {
            if masked.contains(&finding.value) {
                continue;
            }
            let may_have_it = access.document(DocumentKind::Secret.named(&finding.name)).is_ok();
            if may_have_it {
                masked.push(finding.value.clone());
            } else {
                masked.extend_from_slice(&finding.traces);
            }
        }

        if masked.iter().map(|value| value.0.len()).sum::<usize>() > OPENED_BYTES_MAX {
            let why = "this step's secrets exceed 4 MiB, including those of the steps that pass artifacts to it; \
             use fewer secrets";
            return Err(InputError::Refused(why.to_owned()));
        }
        Ok(())
    }

    /// Returns `None` unless the job is a step with files.
    fn search_for(&self, job: &Job) -> Option<Arc<Search>> {
        let step = job.role().step()?;
        let files = job.spec.fields.files()?;

        let mut searches = self.searches.lock();
        let is_same =
            |known: &Arc<Search>| known.run == step.run.id && known.step == step.name && known.files == *files;
        let known = searches.iter().position(is_same).and_then(|position| searches.remove(position));
        let search = known.unwrap_or_else(|| {
            Arc::new(Search {
                run: step.run.id,
                step: step.name.clone(),
                files: files.clone(),
                findings: OnceCell::new(),
            })
        });

        searches.push_front(search.clone());
        searches.truncate(SEARCHES_KEPT);
        Some(search)
    }

    async fn find(&self, job: &Job) -> Result<Vec<Finding>, InputError> {
        let versions = self.versions.clone();
        let job = job.clone();
        let earlier = self.on_thread(move |node| EarlierSecrets::of(&|| node.ledger.read(), &versions, &job)).await?;
        let Some(EarlierSecrets { names, kept_files }) = earlier else { return Ok(Vec::new()) };

        let mut secrets = Vec::new();
        for name in names {
            if let Some(value) = self.open(&name).await? {
                secrets.push((name, value));
            }
        }
        self.on_thread(move |node| find_in(node, &kept_files, secrets)).await
    }

    /// Opens a secret whatever its scope. One that is deleted or lost must not fail a step that does not name it.
    async fn open(&self, name: &str) -> Result<Option<Plaintext>, InputError> {
        let id = DocumentKind::Secret.named(name);
        let stored = self.node.ledger.read().document(&id).map(|(row, secret)| (row.version, secret.text.clone()));
        let Some((version, sealed)) = stored else { return Ok(None) };

        match self.keys.open(&SealedFor::Secret(name.to_owned(), version), &sealed).await {
            Err(InputError::Refused(_)) => Ok(None),
            opened => opened.map(Some),
        }
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Result<T, InputError> {
        let node = self.node.clone();
        let done = tokio::task::spawn_blocking(move || work(&node)).await;
        done.map_err(|_| InputError::Unavailable("the artifacts could not be searched for secrets".to_owned()))
    }
}

fn find_in(node: &Node, files: &[JobFile], secrets: Vec<(String, Plaintext)>) -> Vec<Finding> {
    let mut room = FILES_BYTES_MAX;
    let fits = |file: &&JobFile| {
        let fits = !file.is_outside() && file.size <= room;
        if fits {
            room -= file.size;
        }
        fits
    };
    let contents: Vec<Vec<u8>> = files.iter().filter(fits).map(|file| content_of(node, file)).collect();
    // An archive can hold a secret without showing it, and so can a file that is too large to search.
    let has_binary_file =
        contents.len() < files.len() || contents.iter().any(|content| str::from_utf8(content).is_err());

    let mut findings = Vec::new();
    for (name, value) in secrets {
        let traces = traces::of(&value, &contents);
        if has_binary_file || !traces.is_empty() {
            findings.push(Finding { name, value, traces });
        }
    }
    findings
}

/// The ledger has all pieces as long as a job has the file.
fn content_of(node: &Node, file: &JobFile) -> Vec<u8> {
    let pieces = (0..pieces_of(file.size)).filter_map(|index| node.ledger.read().file_piece(file.sha256, index));
    pieces.collect::<Vec<_>>().concat()
}
