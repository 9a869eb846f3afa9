//! The metrics of this node, beside those of the ledger. Counters begin at zero when the process starts.

use crate::base::logging::lost_lines;
use crate::operations::backup::is_overdue;
use crate::operations::status::Status;
use relais_api::exposition::Page;
use relais_host::metrics::{open_files_max, process_metrics, process_times};
use relais_journal::Journal;
use std::sync::atomic::{AtomicU64, Ordering};

fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

/// Adds the metrics of the process, with the names that Prometheus clients use.
fn put_process(page: &mut Page) {
    if let Ok(process) = process_metrics() {
        page.gauge("process_resident_memory_bytes", "Resident memory of this process.", process.resident_bytes as f64);
        page.gauge("process_open_fds", "Open file descriptors of this process.", process.open_fds as f64);
    }
    if let Some(max) = open_files_max() {
        page.gauge("process_max_fds", "Maximum number of open file descriptors.", max as f64);
    }
    if let Ok(times) = process_times() {
        page.counters("process_cpu_seconds_total", "Total user and system CPU time, in seconds.", |row| {
            row(&[], times.cpu_seconds);
        });
        page.gauge("process_threads", "Number of threads in this process.", times.threads as f64);
        page.gauge(
            "process_start_time_seconds",
            "Start time of this process, in seconds since the Unix epoch.",
            times.started_at_seconds,
        );
    }
}

impl Status {
    /// Adds the metrics of this node.
    pub(crate) fn write_metrics(&self, page: &mut Page) {
        self.write_election(page);
        self.write_dispatch(page);
        self.write_worker(page);
        self.write_actors(page);
        self.write_journal(page);
        self.write_log(page);
        self.write_replicas(page);
        self.write_backups(page);
        self.write_transport(page);
        page.counter("relais_log_lines_lost_total", "Log lines that could not be written.", lost_lines());
        put_process(page);
    }

    fn write_election(&self, page: &mut Page) {
        let view = self.node.election.view();
        page.counter("relais_election_stands_total", "Elections that this node has started.", view.elections);
        page.counter(
            "relais_election_resignations_total",
            "Times that this node stopped being the dispatcher.",
            view.resignations,
        );
        page.gauge(
            "relais_election_heard_voters",
            "Number of other voters that this node has heard from within the last lease period.",
            view.heard_voters as f64,
        );
        page.gauge(
            "relais_has_dispatcher",
            "Whether this node is in contact with \
            a dispatcher.",
            view.dispatcher.is_some().into(),
        );
        let is_unfit = self.node.fitness.reason().is_some();
        page.gauge("relais_limited", "Whether this node considers itself unfit.", is_unfit.into());
        let survives = self.cluster().high_availability;
        page.gauge(
            "relais_high_availability",
            "Whether the cluster would survive the loss of any one machine.",
            survives.into(),
        );
    }

    fn write_dispatch(&self, page: &mut Page) {
        let state = self.node.dispatcher.state();
        let counts = *state.counts.lock();
        page.counter(
            "relais_stale_reports_total",
            "Reports that this dispatcher rejected because they belonged to a different dispatcher term.",
            counts.stale_reports,
        );
        page.counter(
            "relais_orders_refused_total",
            "Orders sent by this node that were rejected by a worker because they had an outdated dispatcher term.",
            read(&self.node.counters.stale_orders),
        );
        page.counter(
            "relais_orders_again_total",
            "Orders that were resent because the worker didn't confirm them.",
            counts.orders_again,
        );
        page.counter("relais_batches_total", "Journal entries proposed by this node.", counts.batches);
        page.counter("relais_records_total", "Records in the journal entries proposed by this node.", counts.records);
        page.counter(
            "relais_calls_passed_on_total",
            "Proposals forwarded to the dispatcher.",
            read(&self.node.counters.forwarded),
        );
        let (nodes, outside) = &state.leases;
        page.gauges(
            "relais_leases_held",
            "Valid leases, by holder type; 0 on nodes that are not the dispatcher.",
            |row| {
                row(&[("holder", "node")], nodes.load(Ordering::Relaxed) as f64);
                row(&[("holder", "external")], outside.load(Ordering::Relaxed) as f64);
            },
        );
    }

    fn write_worker(&self, page: &mut Page) {
        let bench = self.node.worker.state();
        page.counter(
            "relais_stale_orders_total",
            "Orders that this worker rejected because their dispatcher term was outdated.",
            bench.counts.stale_orders,
        );
        page.counter("relais_attempts_started_total", "Attempts that this worker started.", bench.counts.started);
        page.counter(
            "relais_attempts_fenced_total",
            "Attempts that this worker killed because its lease expired.",
            bench.counts.fenced,
        );
        page.gauge("relais_attempts_running", "Attempts currently running on this node.", bench.running as f64);
        page.gauge(
            "relais_slots",
            "Attempts that can run concurrently on this node.",
            f64::from(self.node.facts.read().slots),
        );
        page.counter(
            "relais_output_log_lines_lost_total",
            "Lines of job output that could not be written to the output log.",
            self.output.store.json_log().map_or(0, |log| log.lost_lines()),
        );
        let output = self.output.store.usage();
        page.gauge("relais_output_bytes", "Total size of the job output stored on this node.", output.bytes as f64);
        page.gauge("relais_output_max_bytes", "Size limit for stored output on this node.", output.max_bytes as f64);
        page.counter(
            "relais_output_dropped_bytes_total",
            "Bytes of job output that this node deleted to free up space.",
            output.dropped_bytes,
        );
        let uncopied = self.output.store.uncopied() as f64;
        page.gauge(
            "relais_output_uncopied",
            "Finished attempts whose output has not been copied to another node yet.",
            uncopied,
        );
        page.gauge(
            "relais_reports_unsettled",
            "Attempt results that have not been committed yet.",
            bench.unsettled as f64,
        );
    }

    fn write_actors(&self, page: &mut Page) {
        let actors = self.actors();
        let help = "Messages queued for an actor; for the journal, entries that have not been applied yet.";
        page.gauges("relais_actor_mailbox_depth", help, |row| {
            actors.iter().for_each(|actor| row(&[("actor", &actor.name)], actor.depth as f64));
        });
        page.gauges("relais_actor_idle_seconds", "Time since an actor was last active.", |row| {
            for (actor, idle_ms) in actors.iter().filter_map(|actor| Some((actor, actor.idle_ms?))) {
                row(&[("actor", &actor.name)], idle_ms as f64 / 1_000.0);
            }
        });
        page.counters("relais_actor_restarts_total", "Times that an actor died and was restarted.", |row| {
            actors.iter().for_each(|actor| row(&[("actor", &actor.name)], actor.restarts as f64));
        });
    }

    fn write_journal(&self, page: &mut Page) {
        page.collect(&self.node.counters.commit_seconds);
        let Some(journal) = self.node.journal() else { return };
        let status = self.replica.effective_status(&journal.status().borrow());
        let last = status.last_log.map_or(0, |at| at.index);
        page.gauge("relais_journal_last_index", "Index of the last entry in the log.", last as f64);
        page.gauge("relais_journal_term", "Current Raft term of the journal.", status.term as f64);
        page.gauge("relais_journal_voters", "Voters.", status.voters.len() as f64);
        let votes = status.voters.contains(&status.id) && !status.is_joint;
        page.gauge(
            "relais_journal_votes",
            "Whether this node is a voter; 0 while the set of voters is changing.",
            votes.into(),
        );
        page.gauge("relais_journal_log_bytes", "Bytes in the log.", journal.log_bytes() as f64);

        // A scrape must not wait for a disk that hangs, so this is the last reading, if there is one.
        let free = self.shortages.reported().disk_free_bytes;
        if free != u64::MAX {
            page.gauge("relais_data_free_bytes", "Free space on the data directory's file system.", free as f64);
        }
    }

    fn write_log(&self, page: &mut Page) {
        let Some(journal) = self.node.journal() else { return };
        let counters = journal.counters();
        for (name, help, counter) in [
            ("relais_journal_syncs_total", "Syncs of the log to stable storage.", &counters.log_syncs),
            ("relais_journal_acknowledged_total", "Appends acknowledged.", &counters.appends_acknowledged),
            ("relais_journal_mark_syncs_total", "Syncs of the log's high-water mark.", &counters.mark_syncs),
            ("relais_journal_votes_granted_total", "Votes given to other nodes.", &counters.votes_granted),
            ("relais_journal_checkpoints_total", "Ledger checkpoints written.", &counters.checkpoints),
            ("relais_journal_fallback_snapshots_total", "Fallback snapshots written.", &counters.fallback_snapshots),
        ] {
            page.counter(name, help, read(counter));
        }
        page.counters("relais_journal_sync_seconds_total", "Total time spent syncing the log.", |row| {
            row(&[], read(&counters.log_sync_us) as f64 / 1e6);
        });
    }

    fn write_replicas(&self, page: &mut Page) {
        if self.node.journal().is_none() {
            return;
        }
        page.counter(
            "relais_copied_bytes_total",
            "Bytes copied by successful copy jobs on this node.",
            read(&self.node.counters.copied_bytes),
        );
        page.counter(
            "relais_copied_files_total",
            "Files copied by successful copy jobs on this node.",
            read(&self.node.counters.copied_files),
        );
        page.counter(
            "relais_replicas_compared_total",
            "Times that this dispatcher compared a replica's data with its own.",
            read(&self.node.counters.comparisons),
        );
        page.counter(
            "relais_replicas_differ_total",
            "Consistency checks that found a difference between a replica and the dispatcher.",
            read(&self.node.counters.disagreements),
        );
        page.counter(
            "relais_duplicate_executions_total",
            "Jobs that were executed on both sides of a network split.",
            self.node.ledger.read().duplicate_executions(),
        );
    }

    fn write_backups(&self, page: &mut Page) {
        let (settings, state) = {
            let ledger = self.node.ledger.read();
            (ledger.settings().clone(), ledger.backup_state())
        };
        let now = self.node.clock.unix();
        page.gauge(
            "relais_backup_overdue",
            "Whether the last scheduled backup failed or is too old; 0 if scheduled backups are disabled.",
            is_overdue(&settings, &state, now).into(),
        );
        if let Some(at) = state.written_at {
            page.gauge(
                "relais_backup_age_seconds",
                "Age of the last scheduled backup.",
                now.since(at) as f64 / 1_000.0,
            );
        }
    }

    fn write_transport(&self, page: &mut Page) {
        let Some(net) = self.node.transport() else { return };
        let counters = net.counters();
        page.gauge("relais_net_peers_connected", "Nodes connected.", counters.connected as f64);
        page.counter("relais_net_received_bytes_total", "Bytes received from nodes.", counters.bytes_in);
        page.counter("relais_net_sent_bytes_total", "Bytes sent to nodes.", counters.bytes_out);
        page.counter(
            "relais_net_connections_lost_total",
            "Times that a connection to another node was lost.",
            counters.losses,
        );
    }
}
