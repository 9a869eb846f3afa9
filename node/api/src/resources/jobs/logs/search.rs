//! `GET /v1/logs:search`: finds lines in the output of many jobs.
//!
//! This node lists the attempts, and the nodes with their output search it. No output is passed over in silence: it was searched,
//! or is named in `not_searched`, or lies behind the cursor.

mod cursor;
mod targets;

use super::frame::stream_name;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, Freshness, NodeNames};
use crate::{Api, queue_access};
use cursor::Cursor;
use futures::future::join_all;
use relais_protocol::ids::{JobId, NodeId};
use relais_worker::output::{
    FoundLine, InlineOutput, LINE_BYTES_MAX, Matcher, Pattern, Position, Search, SearchTarget, Searched, TAIL_BYTES,
};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use targets::{ATTEMPTS_STORED, Place, Scope, Target};
use tokio::time::Instant;
use utoipa::ToSchema;

const LIMIT_DEFAULT: u64 = 100;
const LIMIT_MAX: u64 = 1_000;
/// A page takes no further jobs after this time, or when it names so many attempts that were not searched.
const PAGE_TIME: Duration = Duration::from_secs(2);
const NOT_SEARCHED_MAX: usize = 1_000;

#[derive(Default, Serialize, ToSchema)]
pub(crate) struct LogSearch {
    matches: Vec<LogMatch>,
    /// The number of jobs that this page covers, including those in `not_searched`. Jobs that never started aren't counted.
    searched_jobs: u64,
    not_searched: Vec<NotSearched>,
    next_cursor: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LogMatch {
    job: String,
    name: String,
    attempt: u16,
    /// `stdout` or `stderr`, or `merged` if only the output tail stored with the job was available.
    stream: &'static str,
    /// The line number, counting only the stored lines of this stream.
    line: u64,
    /// The matching line. Long lines are truncated to the 1,000 bytes around the match.
    text: String,
}

/// An attempt whose output was not searched, or was only partly searched.
#[derive(Serialize, ToSchema)]
pub(crate) struct NotSearched {
    job: String,
    attempt: u16,
    reason: String,
}

/// A search that fills one page.
struct Searching<'a> {
    api: &'a Api,
    pattern: Pattern,
    matcher: Matcher,
    limit: usize,
    until: Instant,
    page: LogSearch,
}

/// `GET /v1/logs:search`.
pub(crate) async fn search(api: &Api, request: &Request) -> HandlerResult {
    let query = &request.query;
    let invalid = |detail: String| Problem::new(ProblemKind::InvalidRequest, detail);
    let text = query
        .one("pattern")?
        .ok_or_else(|| invalid("`pattern` is missing; specify a regular expression".to_owned()))?;
    let pattern = Pattern {
        text: text.to_owned(),
        is_fixed: query.boolean("fixed")?,
        ignores_case: query.boolean("ignore_case")?,
    };
    let limit = query.integer("limit", 1, LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT) as usize;
    let start = query.one("cursor")?.map_or(Ok(Cursor::below(JobId(u128::MAX))), Cursor::parse)?;

    let unchecked = pattern.clone();
    let matcher = read::in_turn(api, move || unchecked.compile()).await?.map_err(invalid)?;
    let freshness = read::refresh(api, query.is_local_read()?).await;
    let scope = scope(api, request, freshness)?;

    let mut searching =
        Searching { api, pattern, matcher, limit, until: Instant::now() + PAGE_TIME, page: LogSearch::default() };
    let next = searching.fill(&scope, start).await?;
    searching.page.next_cursor = next.map(|cursor| cursor.to_string());
    Ok(Response::json(&searching.page)?.with_staleness(freshness.stale_ms))
}

fn scope(api: &Api, request: &Request, freshness: Freshness) -> Result<Scope, Problem> {
    let ledger = api.backend.ledger();
    let filter = crate::resources::jobs::filter(api, request, &ledger, &NodeNames::of(&ledger))?;
    let workflow = request.query.one("workflow")?.map(str::to_owned);
    if filter.queue.as_ref().is_some_and(|queue| !request.caller.may_use(queue)) {
        return Err(queue_access::refused(&request.caller));
    }
    if let Some(name) = &workflow {
        queue_access::check_workflow(&ledger, &request.caller, name)?;
    }

    let Some(text) = request.query.one("run")? else { return Ok(Scope { filter, run: None, workflow }) };

    let job = text.parse().ok().and_then(|id| ledger.job(id));
    let run = job.filter(|job| job.role().workflow_run().is_some() && job.spec.is_open_to(&filter.queues));
    let Some(run) = run else {
        let detail = format!("there is no stored run `{text}`; GET /v1/runs lists runs with their full ids");
        return Err(freshness.not_found(Problem::new(ProblemKind::NotFound, detail)));
    };
    Ok(Scope { filter, run: Some(run.id), workflow })
}

/// A cursor that a method returns says where to go on. With `None`, the method has done all its work.
impl Searching<'_> {
    fn room(&self) -> usize {
        self.limit - self.page.matches.len()
    }

    async fn fill(&mut self, scope: &Scope, mut from: Cursor) -> Result<Option<Cursor>, Problem> {
        loop {
            let backend = self.api.backend.clone();
            let scope = scope.clone();
            let (targets, after_targets) =
                read::in_turn(self.api, move || scope.targets(&backend.ledger(), from)).await?;

            let Some(next) = self.search_targets(&targets).await?.or(after_targets) else { return Ok(None) };
            if self.room() == 0 || self.page.not_searched.len() >= NOT_SEARCHED_MAX || Instant::now() >= self.until {
                return Ok(Some(next));
            }
            from = next;
        }
    }

    async fn search_targets(&mut self, targets: &[Target]) -> Result<Option<Cursor>, Problem> {
        let mut results = self.ask_nodes(targets).await;

        // Only the search in the ends that are stored with the jobs takes time from here on.
        let until = Instant::now() + PAGE_TIME;
        for target in targets {
            if let Some(place) = &target.place {
                if self.room() == 0 || Instant::now() >= until {
                    return Ok(Some(target.start));
                }
                let result = match place {
                    Place::Node(node) => results.get_mut(node).and_then(VecDeque::pop_front),
                    Place::Row(output) => Some(self.search_row(output, target.start.after).await?),
                };
                let Some(result) = result else { return Ok(Some(target.start)) };
                if let Some(rest) = self.add_result(target, result).await? {
                    return Ok(Some(rest));
                }
            }

            if target.follows_forgotten {
                self.note(
                    target,
                    format!("earlier attempts are no longer stored; a job keeps only its last {ATTEMPTS_STORED}"),
                );
            }
            self.page.searched_jobs += u64::from(target.is_last_of_job);
        }
        Ok(None)
    }

    /// Returns for each node the results of its first targets.
    async fn ask_nodes(&self, targets: &[Target]) -> BTreeMap<NodeId, VecDeque<Result<Searched, String>>> {
        let mut by_node: BTreeMap<NodeId, Vec<SearchTarget>> = BTreeMap::new();
        for target in targets {
            let Cursor { job, attempt, after, .. } = target.start;
            if let Some(Place::Node(node)) = target.place {
                by_node.entry(node).or_default().push(SearchTarget { job, attempt, after });
            }
        }

        let mut searches = Vec::new();
        for (node, targets) in by_node {
            let search = Search { pattern: self.pattern.clone(), targets, limit: self.room() };
            let results = self.api.backend.search_output(node, search);
            searches.push(async move { (node, VecDeque::from(results.await)) });
        }
        join_all(searches).await.into_iter().collect()
    }

    async fn search_row(&self, output: &InlineOutput, after: Position) -> Result<Result<Searched, String>, Problem> {
        let (matcher, output) = (self.matcher.clone(), output.clone());
        let searched = read::in_turn(self.api, move || matcher.search_inline(&output, after)).await?;
        Ok(searched.map_err(|error| error.to_string()))
    }

    async fn add_result(
        &mut self,
        target: &Target,
        result: Result<Searched, String>,
    ) -> Result<Option<Cursor>, Problem> {
        let why_missing = match result {
            Err(why) => why,
            Ok(searched) if searched.written_bytes < target.tail.len() as u64 && !searched.is_early_copy => {
                "the output was deleted to free disk space (--max-output, --min-free)".to_owned()
            }
            Ok(searched) if searched.written_bytes == 0 && target.is_unreported => {
                "the attempt never reported its outcome, and none of its output is stored".to_owned()
            }
            // The end in the job's row is newer than that copy.
            Ok(searched) if searched.is_early_copy && !target.tail.is_empty() => {
                "the node that ran the attempt is unreachable or has deleted the output, and there is no complete copy"
                    .to_owned()
            }
            Ok(searched) => return Ok(self.add_output(target, &searched)),
        };

        if target.tail.is_empty() {
            self.note(target, why_missing);
            return Ok(None);
        }
        self.search_tail(target, &why_missing).await
    }

    fn add_output(&mut self, target: &Target, searched: &Searched) -> Option<Cursor> {
        if let Some(after) = self.add_lines(target, searched, |line| stream_name(line.stream)) {
            return Some(Cursor { after, ..target.start });
        }

        if searched.is_early_copy {
            self.note(
                target,
                "the node that ran the attempt is unreachable or has deleted the output; the only copy is a 4 KiB excerpt saved \
                 while the attempt was running",
            );
        } else if searched.missing_bytes > 0 {
            self.note(target, "the output was truncated, because it was too long or the disk was full");
        } else if searched.has_missing_note {
            self.note(target, "some of the output from the external worker is missing");
        } else if !target.tail.is_empty() && !target.tail.ends_with(&searched.end) {
            self.note(target, "the end of the output was lost in a disk error or power cut");
        }
        if searched.long_lines > 0 {
            self.note(
                target,
                format!(
                    "the output has lines longer than {} KiB; such lines can only be searched for literal text, not with a \
                     regular expression",
                    LINE_BYTES_MAX >> 10
                ),
            );
        }
        None
    }

    /// Searches the end of the output that is stored with the job. If that is short, it is all of the output.
    async fn search_tail(&mut self, target: &Target, why_missing: &str) -> Result<Option<Cursor>, Problem> {
        let is_whole = target.tail.len() < TAIL_BYTES;
        let mut tail = target.tail.clone();
        if !is_whole && let Some(end_of_cut_line) = tail.iter().position(|byte| *byte == b'\n') {
            tail.drain(..=end_of_cut_line);
        }

        let matcher = self.matcher.clone();
        let after = target.start.after_in_tail;
        let searched = read::in_turn(self.api, move || matcher.search_text(tail, after)).await?;
        if let Some(rest) = self.add_lines(target, &searched, |_| "merged") {
            return Ok(Some(Cursor { after_in_tail: rest.stdout, ..target.start }));
        }

        if !is_whole {
            self.note(target, format!("{why_missing}; only the last 4 KiB of output were searched"));
        }
        Ok(None)
    }

    /// Adds the lines for which the page has room. Returns where the search of this output goes on.
    fn add_lines(
        &mut self,
        target: &Target,
        searched: &Searched,
        stream: fn(&FoundLine) -> &'static str,
    ) -> Option<Position> {
        let (taken, left) = searched.lines.split_at(searched.lines.len().min(self.room()));
        self.page.matches.extend(taken.iter().map(|line| LogMatch {
            job: target.start.job.to_string(),
            name: target.name.clone(),
            attempt: target.start.attempt,
            stream: stream(line),
            line: line.number,
            text: String::from_utf8_lossy(&line.text).into_owned(),
        }));

        if left.is_empty() { searched.rest } else { taken.last().map(|line| line.next) }
    }

    fn note(&mut self, target: &Target, reason: impl Into<String>) {
        let Cursor { job, attempt, .. } = target.start;
        self.page.not_searched.push(NotSearched { job: job.to_string(), attempt, reason: reason.into() });
    }
}
