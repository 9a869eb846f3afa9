//! Shows the steps of a run as a tree with their output, and waits for its end.

use super::Selection;
use super::terminal::without_colours;
use crate::shared::failure::{EXIT_CANCELLED, EXIT_FAILED, EXIT_INTERRUPTED, EXIT_TIMED_OUT, Failure, one_line};
use crate::shared::output::humanize::{elapsed, format_ms};
use crate::shared::output::{Format, Printer};
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::wait::interrupted;
use relais_client::types::{Job, RunStep, WorkflowRun};
use relais_client::{Client, Request, Response};
use relais_protocol::time::UnixMs;
use relais_worker::output::STAMP_BYTES;
use relais_workflow::StepKind;
use std::collections::HashMap;
use std::time::Duration;

/// How long a look at a run waits for its end while the steps are shown, and otherwise.
const SHORT_WAIT: Duration = Duration::from_millis(200);
const LONG_WAIT: Duration = Duration::from_secs(20);
/// The output of so many items of a step is shown.
const ITEMS_SHOWN: usize = 20;

/// What was printed of a run.
#[derive(Default)]
struct Tree {
    /// The last line of each step.
    lines: HashMap<String, String>,
    /// The step under which the last line stands.
    current: String,
    /// For each job, its attempt and the bytes of that which were printed.
    printed: HashMap<String, (u64, usize)>,
    selection: Selection,
    /// Only so many lines are printed of the output that each job has at first.
    last_lines: Option<usize>,
    /// The start of each line. The tree of a child stands inside its step.
    indent: String,
    children: HashMap<String, Tree>,
}

fn has_ended(state: &str) -> bool {
    ["succeeded", "failed", "cancelled", "expired", "skipped"].contains(&state)
}

async fn read(
    client: &Client,
    id: &str,
    wait: Duration,
    has_results: bool,
) -> Result<(Response, WorkflowRun), Failure> {
    let path = format!("/v1/runs/{id}?wait={}ms&without_results={}", wait.as_millis(), !has_results);
    let request = Request::get(path).long_poll(client.retry_for_waiting());
    let ends_wait = |run: &WorkflowRun| !wait.is_zero() && has_ended(&run.state);
    Ok(client.poll(&request, ends_wait).await?)
}

/// Prints the steps with their output: so far, or until the run has ended. Returns the exit code of `relais logs`.
pub(super) async fn print(
    client: &Client,
    printer: Printer,
    id: &str,
    follows: bool,
    selection: &Selection,
    last_lines: Option<usize>,
) -> Result<u8, Failure> {
    let mut tree = Tree { selection: selection.clone(), last_lines, ..Tree::default() };
    if follows {
        let code = follow(client, printer, id, true, tree).await?;
        return Ok(if code == EXIT_INTERRUPTED { code } else { 0 });
    }

    let (_, run) = read(client, id, Duration::ZERO, false).await?;
    tree.update(client, printer, &run).await?;
    Ok(0)
}

/// Waits for the end of a run, and returns the exit code for it.
pub(crate) async fn until_ended(client: &Client, printer: Printer, id: &str, shows_steps: bool) -> Result<u8, Failure> {
    follow(client, printer, id, shows_steps, Tree::default()).await
}

async fn follow(client: &Client, printer: Printer, id: &str, shows_steps: bool, mut tree: Tree) -> Result<u8, Failure> {
    let is_json = matches!(printer.format, Format::Json | Format::Jsonl);
    let shows_steps = shows_steps && printer.format == Format::Table;
    let wait = async {
        loop {
            let (response, run) = read(client, id, if shows_steps { SHORT_WAIT } else { LONG_WAIT }, is_json).await?;
            if shows_steps {
                tree.update(client, printer, &run).await?;
            }
            if has_ended(&run.state) {
                return Ok::<_, Failure>((response, run));
            }
        }
    };
    let Some(ended) = unless_interrupted(wait).await else { return Ok(interrupted(id)) };
    let (response, run) = ended?;
    if is_json {
        printer.json(&response)?;
    } else if shows_steps {
        printer.line(&format!(
            "└─ the run {}{}",
            if run.state == "cancelled" { "was cancelled" } else { &run.state },
            if run.trial { " (trial)" } else { "" }
        ))?;
    }
    for warning in &run.warnings {
        tell!("relais: warning: {}", one_line(warning));
    }
    if let Some(error) = &run.error {
        tell!(
            "relais: {}; see the output with `relais logs {id}`, or retry the run with `relais retry {id}`",
            one_line(error)
        );
    }
    Ok(match run.state.as_str() {
        "succeeded" => 0,
        "cancelled" => EXIT_CANCELLED,
        "expired" => EXIT_TIMED_OUT,
        _ => EXIT_FAILED,
    })
}

impl Tree {
    async fn update(&mut self, client: &Client, printer: Printer, run: &WorkflowRun) -> Result<(), Failure> {
        for (name, step) in
            in_order(run).into_iter().filter(|(_, step)| step.state != "pending" && step.state != "queued")
        {
            let line = format!("├─ {name} {}", summary(&run.id, name, step, None));
            let is_new = self.lines.get(name) != Some(&line);
            if !is_new && has_ended(&step.state) {
                continue;
            }
            // The first line of a step stands above its output, and the last one below.
            if !self.lines.contains_key(name) {
                self.print_line(printer, name, &line)?;
            }
            self.print_output(client, printer, &run.id, name, step).await?;
            if self.lines.get(name) != Some(&line) && (has_ended(&step.state) || step.items.is_none()) {
                self.print_line(printer, name, &line)?;
            }
        }

        // All output that comes later is followed whole.
        self.last_lines = None;
        self.selection.tail = None;
        Ok(())
    }

    /// Returns the end of some output, as far as the flags ask for it.
    fn wanted_end<'a>(&self, output: &'a [u8]) -> &'a [u8] {
        let lines = output.split_inclusive(|byte| *byte == b'\n').rev();
        let of_lines: usize = lines.take(self.last_lines.unwrap_or(usize::MAX)).map(<[u8]>::len).sum();
        let length = self.selection.tail.map_or(of_lines, |bytes| of_lines.min(bytes as usize));
        &output[output.len() - length..]
    }

    fn print_line(&mut self, printer: Printer, name: &str, line: &str) -> Result<(), Failure> {
        self.lines.insert(name.to_owned(), line.to_owned());
        name.clone_into(&mut self.current);
        printer.line(&format!("{}{line}", self.indent))
    }

    /// Prints the trees of a step's first children, and of one that has failed.
    async fn print_children(
        &mut self,
        client: &Client,
        printer: Printer,
        run: &str,
        name: &str,
        step: &RunStep,
    ) -> Result<(), Failure> {
        let mut children: Vec<WorkflowRun> = Vec::new();
        if step.items.is_some() {
            let path = format!("/v1/runs?parent={run}&parent_step={name}&limit={ITEMS_SHOWN}");
            children = client.send(&Request::get(path)).await?.rows("runs")?;
        }
        if let Some(id) = &step.child
            && children.iter().all(|child| child.id != *id)
        {
            children.push(read(client, id, Duration::ZERO, false).await?.1);
        }

        for child in children {
            let label =
                if step.items.is_some() { format!("{:.60}", child.params.to_string()) } else { child.workflow.clone() };
            let tree = self.children.entry(child.id.clone()).or_insert_with(|| Self {
                selection: self.selection.clone(),
                last_lines: self.last_lines,
                indent: format!("{}│    {label} ", self.indent),
                ..Self::default()
            });
            Box::pin(tree.update(client, printer, &child)).await?;
        }
        Ok(())
    }

    /// Prints the new lines of a step's job, or of its first items and one that has failed.
    async fn print_output(
        &mut self,
        client: &Client,
        printer: Printer,
        run: &str,
        name: &str,
        step: &RunStep,
    ) -> Result<(), Failure> {
        let kind = StepKind::named(&step.kind);
        if kind == Some(StepKind::Child) {
            return self.print_children(client, printer, run, name, step).await;
        }
        if step.started_at.is_none() || kind.is_some_and(|kind| kind.is_waiting() || kind == StepKind::Task) {
            return Ok(());
        }
        let group = step.group.as_ref().and_then(|id| id.parse::<relais_protocol::jobs::group::GroupId>().ok());
        let count = step.items.as_ref().map_or(0, |items| items.total.min(ITEMS_SHOWN as u64) as u32);
        let mut jobs: Vec<String> =
            group.iter().flat_map(|group| (0..count).map(|at| group.member(at).to_string())).collect();
        jobs.extend(step.job.clone().filter(|job| !jobs.contains(job)));
        for id in jobs {
            let Ok(response) = client.send(&Request::get(format!("/v1/jobs/{id}"))).await else { continue };
            let job: Job = response.json()?;
            let attempt = self.selection.attempt.map_or(job.attempt, u64::from);
            if attempt > job.attempt {
                continue;
            }

            let printed = self.printed.get(&id).filter(|(earlier, _)| *earlier == attempt);
            let offset = printed.map_or(self.selection.offset.unwrap_or(0) as usize, |(_, bytes)| *bytes);
            let query = Selection { offset: Some(offset as u64), tail: None, ..self.selection.clone() }.query();
            let output = match client.send(&Request::get(query.path(&format!("/v1/jobs/{id}/logs")))).await {
                Ok(response) => response.body,
                Err(error) if job.is_terminal() => format!("relais: {}\n", Failure::from(error)).into(),
                Err(_) => continue,
            };
            let whole_lines = output.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            let new = &output[..if job.is_terminal() { output.len() } else { whole_lines }];
            if !new.is_empty() && self.current != name {
                name.clone_into(&mut self.current);
                printer.line(&format!("{}├─ {name}", self.indent))?;
            }
            let item = match (&job.array, &job.node) {
                (Some(_), Some(node)) if job.placement.starts_with("every") => format!("[{node}] "),
                (Some(array), _) => format!("[{}] ", array.index),
                (None, _) => String::new(),
            };
            for line in String::from_utf8_lossy(self.wanted_end(new)).lines() {
                printer.line(&format!("{}│    {item}{}", self.indent, without_colours(line)))?;
            }

            // Offsets count only what the job has written.
            let stamps = if self.selection.timestamps { new.split_inclusive(|byte| *byte == b'\n').count() } else { 0 };
            self.printed.insert(id, (attempt, offset + new.len().saturating_sub(stamps * STAMP_BYTES)));
        }
        Ok(())
    }
}

/// Returns the steps of a run, each after those that it needs.
pub(crate) fn in_order(run: &WorkflowRun) -> Vec<(&String, &RunStep)> {
    let mut steps: Vec<_> = run.steps.iter().collect();
    steps.sort_by_key(|(_, step)| step.position);
    steps
}

/// Says how a step stands. Without `now`, it has no duration until it has ended.
pub(crate) fn summary(run: &str, name: &str, step: &RunStep, now: Option<UnixMs>) -> String {
    if step.marked_done.is_some() {
        return step.reason.clone().unwrap_or_default();
    }

    let mut text = step.state.clone();
    if step.started_at.is_some() && (step.finished_at.is_some() || now.is_some()) {
        // A run without a summary reports no durations.
        let whole = || elapsed(step.started_at.as_deref(), step.finished_at.as_deref(), now);
        text += &format!(" ({})", step.duration_ms.map_or_else(whole, |ms| format_ms(ms, true)));
    }
    let items = step.items.as_ref().map(|items| format!("{} of {} items succeeded", items.succeeded, items.total));
    let question = step.approval.as_ref().filter(|_| step.state == "waiting");
    let question = question.map(|approval| format!("{} `relais approve {run} {name}`", approval.text));
    let reason = step.reason.as_ref().map(|reason| reason.trim_start_matches("skipped, because ").to_owned());
    let rows = step.rows.map(|count| if count == 1 { "1 row".to_owned() } else { format!("{count} rows") });
    let details: Vec<String> = rows.into_iter().chain(reason.or(question).or(items)).collect();
    if !details.is_empty() {
        text += &format!(": {}", details.join("; "));
    }
    text
}
