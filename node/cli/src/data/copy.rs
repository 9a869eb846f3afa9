//! `relais copy`: submits a copy job and waits for it, or sets a schedule for it.

mod figures;
mod payload;
mod tables;

use crate::alerting::alerts::{AlertOptions, Follower};
use crate::automation::schedules::schedule_name;
use crate::shared::args::{ClientOptions, label};
use crate::shared::definitions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::progress::Progress;
use crate::shared::output::{Format, Printer};
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::show::print_job;
use crate::work::jobs::wait;
use crate::work::submit::submit_spec;
use futures::future::try_join_all;
use payload::{End, Payload, end};
use relais_client::{Client, Request, types};
use relais_formats::{CopyFields, Moment};
use serde_json::{Value, json};
use std::time::Duration;

/// Copy files or tables between directories, buckets, servers and databases; copies are verified, and resume if a node fails
#[derive(clap::Args)]
#[command(after_help = "\
The source and target can each be CONNECTION:PATH (see `relais connections`) or a path on the node
that runs the job. The source can also be an http or https URL. For a database, use CONNECTION:
with --table, --query or --into.

Examples:
  relais copy share:export/ lake:orders/ --include '**/*.csv'
  relais copy share:export/ lake:mirror/ --sync --dry-run
  relais copy share:export/ 'lake:{date}/' --schedule '30 2 * * *' --name nightly --since last_success
  relais copy erp: lake:orders/ --table orders --format parquet --split id
  relais copy erp: lake:orders/ --table orders --format csv --since-column id --cursor orders
  relais copy share:prices.csv erp: --into prices --upsert sku
  relais copy erp: warehouse: --table orders --into orders --create --replace")]
pub(crate) struct CopyData {
    /// Where to copy from
    #[arg(value_parser = end)]
    source: End,
    /// Where to copy to
    #[arg(value_parser = end)]
    target: End,
    /// Also delete target files that don't exist in the source
    #[arg(long, group = "mode")]
    sync: bool,
    /// Delete each source file once its copy is verified
    #[arg(long, group = "mode")]
    r#move: bool,
    /// Only compare the files, or the rows of two databases, and fail if they differ
    #[arg(long, group = "mode")]
    check: bool,
    /// Show what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Copy only files that match this pattern. Can be repeated
    #[arg(long, value_name = "PATTERN")]
    include: Vec<String>,
    /// Skip files that match this pattern. Can be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Copy only files modified since this time; a schedule can also use `last_success`
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Copy only files modified before this time, or older than a duration such as 10m
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Copy only files or rows that were added since the last copy that used this cursor; see `relais cursors`
    #[arg(long, value_name = "NAME", value_parser = definitions::name)]
    cursor: Option<String>,
    /// How each file is verified [default: checksum]
    #[arg(long, value_parser = CopyFields::default().verify.words().to_vec())]
    verify: Option<String>,
    /// What to do if a file already exists in the target [default: update]
    #[arg(long, value_parser = CopyFields::default().existing.words().to_vec())]
    existing: Option<String>,
    /// The maximum number of files that --sync can delete, or a percentage such as 20%
    #[arg(long, value_name = "AMOUNT", requires = "sync")]
    max_delete: Option<String>,
    /// Limit the transfer rate, for example to 20MiB/s
    #[arg(long, value_name = "RATE")]
    bandwidth: Option<String>,
    /// Split the files across this many jobs
    #[arg(long, value_name = "NUMBER")]
    shards: Option<u32>,
    /// Run the copy on this cron schedule instead of now
    #[arg(long, value_name = "CRON", requires = "name")]
    schedule: Option<String>,
    /// The time zone of the cron expression [default: UTC]
    #[arg(long, value_name = "ZONE", requires = "schedule")]
    time_zone: Option<String>,
    /// The job's name. With --schedule, this is also the schedule's name
    #[arg(long)]
    name: Option<String>,
    /// The queue [default: default]
    #[arg(long)]
    queue: Option<String>,
    /// Run the job only on nodes with this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    require: Vec<(String, String)>,
    /// How many times to retry a failed copy
    #[arg(long, value_name = "NUMBER", default_value_t = 2)]
    retries: u16,
    /// Print the job id and exit without waiting
    #[arg(long, conflicts_with = "schedule")]
    no_wait: bool,
    #[command(flatten)]
    alert: AlertOptions,
    #[command(flatten)]
    tables: tables::TableOptions,
    #[command(flatten)]
    options: ClientOptions,
}

impl CopyData {
    fn payload(&self) -> Value {
        let takes_new_files = self.cursor.is_some() && !self.tables.is_export();
        let modes = [(self.sync, "sync"), (self.r#move, "move"), (self.check, "check")];

        let copy = CopyFields::default();
        let mut payload = Payload::between(&self.source, &self.target);
        payload.set(&copy.from.filter.include, &self.include);
        payload.set(&copy.from.filter.exclude, &self.exclude);
        payload.set(
            &copy.from.filter.modified.since,
            self.since.as_deref().or(takes_new_files.then_some(Moment::LAST_SUCCESS)),
        );
        payload.set(&copy.from.filter.modified.until, &self.until);
        payload.set(&copy.mode, modes.into_iter().find_map(|(is_set, mode)| is_set.then_some(mode)));
        payload.set(&copy.existing, &self.existing);
        payload.set(&copy.verify, &self.verify);
        payload.set(&copy.delete.max, &self.max_delete);
        payload.set(&copy.limits.rate.bandwidth, &self.bandwidth);
        payload.set(&copy.shards, self.shards);
        payload.set(&copy.dry_run, self.dry_run);
        payload.set(&copy.cursor.name, &self.cursor);
        self.tables.add_to(&mut payload, &self.source, &self.target);
        payload.into_value()
    }

    fn spec(&self) -> Value {
        let mut spec =
            json!({"kind": "copy", "payload": self.payload(), "retry": {"max_attempts": u32::from(self.retries) + 1}});
        for (field, value) in
            [("name", &self.name), ("queue", &self.queue)].into_iter().filter(|(_, value)| value.is_some())
        {
            spec[field] = json!(value);
        }
        if !self.require.is_empty() {
            spec["requires"]["labels"] = Value::from_iter(self.require.clone());
        }
        spec
    }

    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let is_plain = |end: &End| end.connection.is_none() && end.url.is_none();
        if self.require.is_empty() && (is_plain(&self.source) || is_plain(&self.target)) {
            tell!(
                "relais: a path without a connection is local to whichever node runs the job; to choose the node, \
                 use --require or specify a connection"
            );
        }
        if let (Some(cron), Some(name)) = (&self.schedule, &self.name) {
            return self.set_schedule(printer, &client, cron, name).await.map(|()| 0);
        }
        let mut spec = self.spec();
        self.alert.add_to(&mut spec);
        let follower = Follower::new(printer, !self.no_wait);
        let (submitted, ids) = submit_spec(&client, &spec, follower).await?;
        if self.no_wait {
            return ids.iter().try_for_each(|id| printer.line(id)).map(|()| 0);
        }
        let ended = unless_interrupted(async {
            tokio::select! {
                ended = try_join_all(ids.iter().map(|id| wait::until_ended(&client, id))) => ended,
                never = show_progress(printer, &client, &ids), if printer.error_terminal => match never {},
            }
        });
        let Some(ended) = ended.await else { return Ok(wait::interrupted(&ids.join(" "))) };
        let (responses, jobs): (Vec<_>, Vec<_>) = ended?.into_iter().unzip();
        let results: Vec<Value> = jobs.iter().map(|job| job.result.clone()).filter(Value::is_object).collect();
        if printer.format != Format::Table {
            responses.iter().try_for_each(|response| print_job(printer, response))?;
        } else if !results.is_empty() {
            printer.line(&one_line(&figures::result(&results)))?;
            match results[0]["create_table"].as_str() {
                Some(statement) => printer.line(&one_line(statement))?,
                None if figures::has_files(&results) => printer.note("run `relais logs last` for per-file details"),
                None => {}
            }
        }
        jobs.iter().for_each(wait::print_error);
        if jobs.iter().any(|job| job.error.is_some()) {
            follower.acknowledge(&client, &submitted).await;
        }
        // The engine's exit code 2 would say that the arguments are invalid.
        Ok(jobs.iter().map(wait::exit_code).find(|code| *code != 0).map_or(0, |code| if code == 2 { 1 } else { code }))
    }

    async fn set_schedule(&self, printer: Printer, client: &Client, cron: &str, name: &str) -> Result<(), Failure> {
        let name = schedule_name(name).map_err(|why| Failure::Usage(format!("--name: {why}")))?;
        let mut body = json!({ "cron": cron, "overlap": "forbid", "job": self.spec() });
        if let Some(zone) = &self.time_zone {
            body["time_zone"] = json!(zone);
        }
        self.alert.add_to(&mut body);
        let response = client.send(&Request::put(format!("/v1/schedules/{name}"), body.to_string())).await?;
        crate::automation::schedules::print_set(printer, &name, &response)
    }
}

/// Shows the progress of all shards together, until it is dropped.
async fn show_progress(printer: Printer, client: &Client, ids: &[String]) -> ! {
    let line = Progress::spinner(printer);
    loop {
        let mut reports = Vec::new();
        for id in ids {
            let job = client
                .send(&Request::get(format!("/v1/jobs/{id}")))
                .await
                .and_then(|response| response.json::<types::Job>());
            reports.extend(job.ok().and_then(|job| serde_json::from_str(&job.progress?).ok()));
        }
        line.message(&figures::progress(&reports));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_are_connections_paths_or_urls() {
        let end = |text| end(text).map(|source| Payload::between(&source, &End::default()).into_value()["from"].take());
        assert_eq!(end("lake:a:b/"), Ok(json!({"connection": "lake", "path": "a:b/"})));
        assert_eq!(end("/srv/a:b/"), Ok(json!({"path": "/srv/a:b/"})));
        assert_eq!(end("https://example.org/a"), Ok(json!({"url": "https://example.org/a"})));
        for other in ["s3://bucket/a", "user@host:a"] {
            assert!(end(other).unwrap_err().contains("relais connections set"));
        }
    }
}
