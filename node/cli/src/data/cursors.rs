//! `relais cursors`: lists, shows, sets and deletes the cursors of incremental copies.

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{or_dash, relative_time, utc_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::Cursor;
use relais_client::url::Query;
use relais_client::{Client, Request};
use serde_json::json;

/// List, set and reset the cursors of incremental copies
#[derive(clap::Args)]
#[command(after_help = "\
A cursor records how far an incremental copy has read. It is created the first time the copy runs.

Examples:
  relais cursors
  relais cursors --workflow orders
  relais cursors set orders '2026-03-01 00:00:00'")]
pub(crate) struct Cursors {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the cursors and their values
    #[command(after_help = "Example:\n  relais cursors list -o json")]
    List(Filter),
    /// Show a cursor and the copy that uses it
    #[command(after_help = "Example:\n  relais cursors show orders")]
    Show(Selector),
    /// Set a cursor's position: an earlier one copies data again, and a later one skips data
    #[command(
        after_help = "Examples:\n  relais cursors set orders 41000\n  relais cursors set inbox 2026-03-01T00:00:00Z"
    )]
    Set {
        #[command(flatten)]
        target: Target,
        /// The new position: a column value or, for files, a time (UTC unless it includes an offset)
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Reset a cursor, so that the next copy starts from the beginning
    #[command(after_help = "Example:\n  relais cursors reset orders")]
    Reset(Target),
    /// Delete a named cursor that is no longer needed
    #[command(after_help = "Example:\n  relais cursors delete orders")]
    Delete(Target),
}

#[derive(clap::Args)]
struct Filter {
    /// List only the cursors of this workflow or schedule
    #[arg(long, visible_alias = "schedule", value_name = "NAME")]
    workflow: Option<String>,
}

#[derive(clap::Args)]
struct Selector {
    /// The cursor name
    #[arg(value_parser = cursor_name)]
    name: String,
    /// The queue that owns the cursor, if several queues have a cursor with this name
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
}

/// A default name has several parts, and can be longer than a chosen one.
fn cursor_name(text: &str) -> Result<String, &'static str> {
    let is_valid = text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-~".contains(c));
    is_valid.then(|| text.to_owned()).ok_or("this is not a cursor's name; `relais cursors` lists them")
}

impl Selector {
    /// `action` is empty, or like `:set`.
    fn path(&self, action: &str) -> String {
        let mut query = Query::default();
        if let Some(queue) = &self.queue {
            query.append_pair("queue", queue);
        }
        query.path(&format!("/v1/cursors/{}{action}", self.name))
    }
}

#[derive(clap::Args)]
struct Target {
    #[command(flatten)]
    cursor: Selector,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

enum Change {
    Set(String),
    Reset,
    Delete,
}

impl Cursors {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let workflow = self.filter.workflow;
        match self.command.unwrap_or(Command::List(Filter { workflow: None })) {
            Command::List(filter) => list(printer, &client, filter.workflow.or(workflow)).await.map(|()| 0),
            _ if workflow.is_some() => {
                Err(Failure::Usage("--workflow only applies when listing cursors; remove it".to_owned()))
            }
            Command::Show(selector) => show(printer, &client, &selector).await.map(|()| 0),
            Command::Set { target, value } => Change::Set(value).make(printer, &client, target).await,
            Command::Reset(target) => Change::Reset.make(printer, &client, target).await,
            Command::Delete(target) => Change::Delete.make(printer, &client, target).await,
        }
    }
}

/// A cursor for files from version 0.7.0 knows its files, but not their times.
fn position(cursor: &Cursor) -> &str {
    let was_moved_by_copy = cursor.moved_at.is_some() && cursor.set_by.is_none();
    match &cursor.value {
        Some(value) => value,
        None if cursor.problem.is_some() => "no position",
        None if was_moved_by_copy => "its last copy",
        None => "the start",
    }
}

fn used_by(cursor: &Cursor) -> Option<String> {
    match (&cursor.workflow, &cursor.step) {
        (Some(workflow), Some(step)) => Some(format!("workflow {workflow}, step {step}")),
        _ => cursor.schedule.as_ref().map(|name| format!("schedule {name}")),
    }
}

async fn list(printer: Printer, client: &Client, workflow: Option<String>) -> Result<(), Failure> {
    crate::shared::unknown_names::warn(client, &["workflow", "schedule"], workflow.as_deref()).await?;

    let mut query = Query::default();
    if let Some(name) = &workflow {
        query.append_pair("workflow", name);
    }
    let response = client.send(&Request::get(query.path("/v1/cursors"))).await?;

    let print_table = |cursors: &[Cursor]| {
        if cursors.is_empty() {
            printer.note("no cursors; a cursor is created the first time an incremental copy runs");
            return Ok(());
        }

        let has_several_queues = cursors.iter().any(|cursor| cursor.queue != cursors[0].queue);
        let mut columns = vec!["NAME", "AT", "MOVED", "COMMIT", "SOURCE", "USED BY"];
        columns.extend(has_several_queues.then_some("QUEUE"));
        let mut table = Table::new(printer, &columns);
        for cursor in cursors {
            if let Some(problem) = &cursor.problem {
                tell!("relais: warning: {}: {}", cursor.name, one_line(problem));
            }
            let cells = [
                cursor.name.clone(),
                position(cursor).to_owned(),
                relative_time(cursor.moved_at.as_deref(), response.date),
                commit_point(cursor),
                cursor.source.clone(),
                or_dash(used_by(cursor)),
            ];
            table.row(cells.into_iter().chain(has_several_queues.then(|| cursor.queue.clone())));
        }
        table.print()
    };
    printer.list(&response, "cursors", |cursor: &Cursor| cursor.name.clone(), print_table)
}

async fn show(printer: Printer, client: &Client, selector: &Selector) -> Result<(), Failure> {
    let response = client.send(&Request::get(selector.path(""))).await?;
    let cursor: Cursor = match printer.format {
        Format::Json | Format::Jsonl => return printer.json(&response),
        Format::Quiet => return printer.line(&selector.name),
        Format::Table => response.json()?,
    };

    let mut table = Table::key_values(printer);
    table.field("name", &cursor.name);
    table.field("at", position(&cursor));
    table.field("problem", cursor.problem.as_deref().unwrap_or_default());
    table.field("moved", &cursor.moved_at.as_deref().map(utc_time).unwrap_or_default());
    table.field("by job", cursor.job.as_deref().unwrap_or_default());
    if let Some(by) = &cursor.set_by {
        table.field("set by", if by.is_empty() { "a request without a token" } else { by });
    }
    if let Some(pending) = &cursor.pending {
        let how_far = pending.value.as_ref().map_or_else(|| "nothing new".to_owned(), |value| format!("up to {value}"));
        table.field("pending", &format!("run {} has read {how_far}, but has not moved the cursor", pending.run));
    }

    table.field("used by", &used_by(&cursor).unwrap_or_default());
    table.field("queue", &cursor.queue);
    table.field("source", &cursor.source);
    table.field("column", cursor.column.as_deref().unwrap_or_default());
    table.field("target", &cursor.target);
    table.field("commit", &commit_point(&cursor));
    table.print()
}

fn commit_point(cursor: &Cursor) -> String {
    cursor.commit_after.as_ref().map_or_else(|| cursor.commit.clone(), |step| format!("after {step}"))
}

impl Change {
    /// Says which data the next copy takes after this change.
    fn effect(&self, cursor: &Cursor) -> String {
        let taken = match (self, &cursor.column) {
            (Self::Set(value), Some(_)) if cursor.value.as_ref() == Some(value) => {
                return "the next copy will continue from here, and accept any changes to its source or destination"
                    .to_owned();
            }
            (Self::Set(value), Some(column)) => {
                format!("will skip rows where `{column}` is at most {value} and include all later rows")
            }
            (Self::Set(time), None) => format!("will skip files from before {time} and include all other files"),
            (Self::Reset | Self::Delete, Some(_)) => "will include all rows".to_owned(),
            (Self::Reset | Self::Delete, None) => "will include all files".to_owned(),
        };
        format!("the next copy {taken}, even if they were already copied to {}", cursor.target)
    }

    async fn make(self, printer: Printer, client: &Client, target: Target) -> Result<u8, Failure> {
        let Target { cursor, yes } = target;
        let (name, path) = (&cursor.name, cursor.path(""));
        let before: Cursor = client.send(&Request::get(&path).current()).await?.json()?;
        let (old, effect) = (position(&before), self.effect(&before));
        let (verb, request) = match &self {
            Self::Set(value) => ("set", Request::post(cursor.path(":set"), json!({ "value": value }).to_string())),
            Self::Reset => ("reset", Request::post(cursor.path(":reset"), "{}")),
            Self::Delete => ("delete", Request::delete(path)),
        };

        // The node refuses to delete a cursor without a name, and says why.
        let is_possible = before.named || !matches!(self, Self::Delete);
        let question = format!("{name} is at {old}. If you {verb} it, {effect}. Continue?");
        if is_possible && !yes && printer.can_ask() && !printer.confirm(&question)? {
            tell!("relais: nothing was changed");
            return Ok(1);
        }

        let response = client.send(&request).await?;
        let new = match self {
            Self::Set(_) | Self::Reset => format!("at {}", position(&response.json::<Cursor>()?)),
            Self::Delete => "deleted".to_owned(),
        };
        printer.changed(&response, name, &one_line(&format!("{name} was at {old} and is now {new}; {effect}")))?;
        Ok(0)
    }
}
