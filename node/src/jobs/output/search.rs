//! Has output searched where it is: on the node that ran the attempt, or else in a copy.

use super::JobOutput;
use super::copies::HOLDERS_ASKED;
use super::holders::rank;
use super::requests::Request;
use futures::future::join_all;
use relais_protocol::ids::NodeId;
use relais_transport::CallError;
use relais_worker::output::{Search, Searched, Source};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time for another node to wait for its turn, and to search.
const SEARCH_LIMIT: Duration = Duration::from_secs(6);

/// The results of the first targets of a search.
type Results = Vec<Result<Searched, String>>;

/// Higher is better: no output, an early copy with so many bytes, or all that was stored.
fn completeness(result: &Result<Searched, String>) -> u64 {
    match result {
        Ok(searched) if searched.written_bytes > 0 && !searched.is_early_copy => u64::MAX,
        Ok(searched) => searched.written_bytes,
        Err(_) => 0,
    }
}

impl JobOutput {
    /// Searches the output of attempts that ran on `node`.
    pub(crate) async fn search(self: Arc<Self>, node: NodeId, search: Search) -> Results {
        let mut results = self.search_on(node, Source::Original, search.clone()).await;

        let mut holders = self.holders(node);
        holders.retain(|holder| holder.is_online || holder.node == self.node.id);
        let mut asked: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (place, (result, target)) in results.iter().zip(&search.targets).enumerate() {
            if completeness(result) == 0 {
                for holder in rank(target.job, &holders).into_iter().take(HOLDERS_ASKED) {
                    asked.entry(holder).or_default().push(place);
                }
            }
        }

        let mut searches = Vec::new();
        for (holder, places) in &asked {
            let targets = places.iter().map(|place| search.targets[*place]).collect();
            searches.push(self.search_on(
                *holder,
                Source::Copy,
                Search { targets, pattern: search.pattern.clone(), limit: search.limit },
            ));
        }
        let answers = join_all(searches).await;

        // A holder that has stopped at a limit may have the copies of the later targets.
        let mut answered = results.len();
        for (places, copies) in asked.values().zip(answers) {
            answered = places.get(copies.len()).map_or(answered, |next| answered.min(*next));
            for (place, copy) in places.iter().zip(copies) {
                if completeness(&copy) > completeness(&results[*place]) {
                    results[*place] = copy;
                }
            }
        }
        results.truncate(answered);
        results
    }

    async fn search_on(&self, node: NodeId, source: Source, search: Search) -> Results {
        let count = search.targets.len();
        let answer = if node == self.node.id {
            self.store.search(source, search).await.map_err(|error| format!("can't run the search: {error}"))
        } else {
            self.ask(node, Request::Search(source, search), SEARCH_LIMIT).await.map_err(|error| match error {
                CallError::Refused(why) => format!("can't run the search: {why}"),
                CallError::TimedOut(_) => "did not respond in time".to_owned(),
                _ => "can't be reached".to_owned(),
            })
        };

        answer.unwrap_or_else(|why| {
            vec![Err(format!("its output is on node `{}`, which {why}", self.node.name_of(node))); count]
        })
    }
}
