//! `relais top`: a live view of the cluster.
//!
//! It reads local data of the node that responds (`consistency=local`), so that it puts no load on the dispatcher.

use crate::shared::args::{ClientOptions, duration};
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::format_ms;
use crate::shared::output::{Format, Printer};
use crate::{operations::nodes, work::jobs, work::queues};
use crossterm::event::{self, Event, KeyCode, KeyModifiers};
use crossterm::terminal::{self, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{cursor, execute};
use relais_client::{Client, Request, types};
use std::io::{self, Write};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// Shorter intervals would put too much load on the nodes.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
const MAX_JOBS: usize = 50;

/// Show a live view of nodes, queues and running jobs
#[derive(clap::Args)]
#[command(after_help = "\
Press q or Ctrl-C to quit, and space to pause or resume. With --once, or if the output is not a
terminal, the view is printed once.

Examples:
  relais top
  relais top --every 5s
  relais top --once")]
pub(crate) struct Top {
    /// The refresh interval
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    every: Duration,
    /// Print the view once and exit
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    options: ClientOptions,
}

/// The latest data, and the error of the last refresh if it failed.
#[derive(Default)]
struct View {
    lines: Vec<String>,
    error: Option<String>,
    updated_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Quit,
    Pause,
    Resized,
}

/// Switches the terminal to raw mode and the alternate screen, and back when this is dropped.
struct RawTerminal;

impl Top {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        if printer.format != Format::Table {
            return Err(Failure::Usage(
                "`relais top` only supports table output; use `relais nodes` or `relais queues` with -o".to_owned(),
            ));
        }
        let client = self.options.client_without_warning()?;
        if self.once || !printer.terminal {
            for line in fetch(&client, printer).await? {
                printer.styled_line(&line)?;
            }
            return Ok(0);
        }
        let terminal = RawTerminal::enter()?;
        let result = self.watch(&client, printer).await;
        drop(terminal);
        result.map(|()| 0)
    }

    async fn watch(&self, client: &Client, printer: Printer) -> Result<(), Failure> {
        let mut inputs = read_inputs();
        let mut view = View::default();
        let mut paused = false;
        loop {
            let next_refresh = Instant::now() + self.every.max(MIN_INTERVAL);
            if !paused {
                tokio::select! {
                    result = fetch(client, printer) => view.update(result),
                    input = inputs.recv() => match input {
                        Some(Input::Pause) => paused = true,
                        Some(Input::Resized) => {}
                        Some(Input::Quit) | None => return Ok(()),
                    },
                }
            }
            view.draw(paused)?;
            tokio::select! {
                () = sleep_until(next_refresh) => {}
                input = inputs.recv() => match input {
                    Some(Input::Pause) => paused = !paused,
                    Some(Input::Resized) => {}
                    Some(Input::Quit) | None => return Ok(()),
                },
            }
        }
    }
}

/// Starts a thread that reads keys. It ends with the process.
fn read_inputs() -> mpsc::Receiver<Input> {
    let (sender, inputs) = mpsc::channel(8);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            let input = match event {
                Event::Resize(..) => Input::Resized,
                Event::Key(key) => match key.code {
                    KeyCode::Char('q') | KeyCode::Esc => Input::Quit,
                    KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => Input::Quit,
                    KeyCode::Char(' ') => Input::Pause,
                    _ => continue,
                },
                _ => continue,
            };
            if sender.blocking_send(input).is_err() {
                return;
            }
        }
    });
    inputs
}

/// Fetches and formats the view: cluster, nodes, queues, running jobs.
async fn fetch(client: &Client, printer: Printer) -> Result<Vec<String>, Failure> {
    let local = |path: &str| Request::get(format!("{path}?consistency=local"));
    let cluster: types::Cluster = client.send(&local("/v1/cluster")).await?.json()?;
    let nodes = client.send(&local("/v1/nodes")).await?.rows::<types::Node>("nodes")?;
    let queues = client.send(&local("/v1/queues")).await?.rows::<types::Queue>("queues")?;
    // The search goes back only until it has found as many jobs as the queues count.
    let expected = queues.iter().map(|queue| queue.running as usize).sum::<usize>().min(MAX_JOBS);
    let response = jobs::list::newest(client, "state=running&consistency=local", expected..=MAX_JOBS).await?;
    let running = response.rows::<types::Job>("jobs")?;
    let mut lines = vec![heading(&cluster, &queues), String::new()];
    if response.outdated_ms.is_some() {
        lines.insert(1, "warning: this data is stale, because the node can't reach a dispatcher".to_owned());
    }
    lines.extend(nodes::table(printer, &nodes).lines());
    lines.push(String::new());
    if !queues.is_empty() {
        lines.extend(queues::table(printer, &queues).lines());
        lines.push(String::new());
    }
    if running.is_empty() {
        lines.push("no running jobs".to_owned());
    } else {
        lines.extend(jobs::list::table(printer, &running, response.date).lines());
    }
    Ok(lines)
}

fn heading(cluster: &types::Cluster, queues: &[types::Queue]) -> String {
    let sum = |count: fn(&types::Queue) -> u64| queues.iter().map(count).sum::<u64>();
    let reason = Some(cluster.reason.as_str()).filter(|reason| !reason.is_empty());
    one_line(&format!(
        "{}: {}{}, dispatcher {} (epoch {}), {} of {} nodes online, {} queued, {} running",
        if cluster.name.is_empty() { &cluster.id } else { &cluster.name },
        cluster.status,
        reason.map_or_else(String::new, |reason| format!(" ({reason})")),
        cluster.dispatcher.as_deref().unwrap_or("none"),
        cluster.epoch,
        cluster.nodes.online,
        cluster.nodes.registered,
        sum(|queue| queue.queued),
        sum(|queue| queue.running),
    ))
}

impl View {
    /// Takes new data. After an error, the old data stays.
    fn update(&mut self, result: Result<Vec<String>, Failure>) {
        match result {
            Ok(lines) => *self = Self { lines, error: None, updated_at: Some(Instant::now()) },
            Err(failure) => self.error = Some(failure.to_string()),
        }
    }

    fn draw(&self, paused: bool) -> Result<(), Failure> {
        let (_, height) = terminal::size()?;
        let mut out = io::stdout().lock();
        execute!(out, cursor::MoveTo(0, 0))?;
        let available = usize::from(height).saturating_sub(1);
        for line in self.lines.iter().take(available) {
            write!(out, "{line}\x1b[K\r\n")?;
        }
        write!(out, "\x1b[J{}", self.footer(paused))?;
        Ok(out.flush()?)
    }

    fn footer(&self, paused: bool) -> String {
        let age =
            self.updated_at.map(|at| format_ms(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX), false));
        match (&self.error, age) {
            (Some(error), Some(age)) => one_line(&format!("data is {age} old: {error}")),
            (Some(error), None) => one_line(error),
            (None, Some(age)) if paused => format!("paused, data is {age} old; space resumes, q quits"),
            (None, _) => "space pauses, q quits".to_owned(),
        }
    }
}

impl RawTerminal {
    fn enter() -> Result<Self, Failure> {
        terminal::enable_raw_mode()?;
        let guard = Self;
        execute!(io::stdout(), EnterAlternateScreen, cursor::Hide)?;
        Ok(guard)
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // If this fails, the terminal is gone, and there is nothing to restore.
        let _ = execute!(io::stdout(), cursor::Show, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_heading_has_the_totals_of_all_queues() {
        let cluster = json!({"id": "c", "status": "running", "dispatcher": "n1", "epoch": 3,
            "nodes": {"online": 2, "registered": 3}});
        let cluster: types::Cluster = serde_json::from_value(cluster).expect("a cluster");
        let queues = json!([{"name": "a", "queued": 4, "running": 1}, {"name": "b", "queued": 1, "running": 2}]);
        let queues: Vec<types::Queue> = serde_json::from_value(queues).expect("queues");
        let text = "c: running, dispatcher n1 (epoch 3), 2 of 3 nodes online, 5 queued, 3 running";
        assert_eq!(heading(&cluster, &queues), text);
    }

    #[test]
    fn old_data_is_shown_when_no_node_responds() {
        let mut view = View::default();
        view.update(Ok(vec!["n1 online".to_owned()]));
        view.update(Err(Failure::Unreachable(vec!["a:1 (refused)".to_owned()])));
        assert_eq!(view.lines, ["n1 online"]);
        assert!(view.footer(false).contains("old: no node reachable: a:1"), "{}", view.footer(false));
    }
}
