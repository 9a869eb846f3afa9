//! The calls that most programs need: submit a job, and wait for its end.

use crate::client::Client;
use crate::error::Error;
use crate::request::{LONG_POLL, Request};
use crate::types::Job;
use serde_json::Value;
use std::time::Duration;

/// The pause between two long polls.
const PAUSE: Duration = Duration::from_millis(100);

impl Client {
    /// Submits a job, and returns its id. For an array, that is the id of the group. However often a request with this
    /// `key` is sent, it counts once.
    ///
    /// # Errors
    /// If the job is refused, or no node responds within the retry time. In the second case, call again with the same key.
    pub async fn submit(&self, spec: &Value, key: &str) -> Result<String, Error> {
        let submitted: Value =
            self.send(&Request::post("/v1/jobs", spec.to_string()).idempotency_key(key)).await?.json()?;
        let id = submitted["id"].as_str().or(submitted["group"].as_str());
        id.map(str::to_owned).ok_or_else(|| Error::InvalidResponse(serde::de::Error::missing_field("id")))
    }

    /// Returns the job with this id.
    ///
    /// # Errors
    /// If there is none, or no node responds.
    pub async fn job(&self, id: &str) -> Result<Job, Error> {
        self.send(&Request::get(format!("/v1/jobs/{id}"))).await?.json()
    }

    /// Waits until a job has ended, and returns it. Its `state` says whether it has succeeded.
    ///
    /// # Errors
    /// If there is no such job, or no node responds for a minute or the retry time, whichever is longer.
    pub async fn wait(&self, id: &str) -> Result<Job, Error> {
        let request =
            Request::get(format!("/v1/jobs/{id}?wait={}s", LONG_POLL.as_secs())).long_poll(self.retry_for_waiting());
        loop {
            let (_, job) = self.poll(&request, Job::is_terminal).await?;
            if job.is_terminal() {
                return Ok(job);
            }
            // A node that is stopping answers at once.
            tokio::time::sleep(PAUSE).await;
        }
    }
}
