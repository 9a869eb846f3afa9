# Alerts for a Relais cluster that is scraped as `job="relais"`, as in prometheus.yml.
# Every node with a journal replica counts all jobs and attempts of the cluster. So use `max`, never `sum`.
groups:
  - name: relais-cluster
    rules:
      - alert: RelaisNodeUnreachable
        expr: up{job="relais"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: "If the node stays unreachable, its running jobs are restarted on other nodes."
          next_step: "Run `relais nodes` at another node to see its last state. Start the node again with the same data directory."

      - alert: RelaisNoDispatcher
        expr: max(relais_has_dispatcher{job="relais"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node hears a dispatcher"
          description: "No job is accepted or started. Running jobs are paused until there is a dispatcher again."
          next_step: "Run `relais cluster status` to see how many voters are missing. Start them, or repair the network between them. If they are lost for good, run `relais cluster recover`."

      - alert: RelaisNodeCutOff
        expr: relais_data_outdated{job="relais"} == 1 and on () max(relais_has_dispatcher{job="relais"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers from old data"
          description: "The other nodes have a dispatcher, but this node does not hear it."
          next_step: "Run `relais doctor` at that node, and repair its network."

      - alert: RelaisSeveralDispatchers
        expr: sum(relais_is_dispatcher{job="relais"}) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes hold the dispatcher role"
          description: "Both nodes of a pair continue alone after a network failure, or Prometheus scrapes two clusters as one job."
          next_step: "Run `relais cluster status` at each node. If the generations differ, repair the network, and the nodes merge. If the cluster ids differ, scrape the clusters as separate jobs."

      - alert: RelaisNoHighAvailability
        expr: max(relais_high_availability{job="relais"}) == 0 and max(relais_journal_voters{job="relais"}) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster would not survive the loss of one more machine"
          description: "A voter is missing, or all voters are on one machine."
          next_step: "Run `relais cluster status` to see which losses the cluster survives. Start the missing voter, or add another node."

      - alert: RelaisNodeOffline
        expr: max(relais_nodes{job="relais", standing="offline"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are offline"
          description: "They stopped responding, so their running jobs are restarted on other nodes."
          next_step: "Run `relais nodes` to see which nodes are offline and since when."

      - alert: RelaisNodeLimited
        expr: relais_limited{job="relais"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is limited"
          description: "Its disk is full or broken, it lacks file descriptors or processes, its health command fails, its clock is wrong, or one of its actors keeps crashing."
          next_step: "Run `relais nodes` to see the reason, and `relais doctor` on that machine for details."

      # Prometheus may not reach each worker, for example behind a firewall.
      - alert: RelaisNodesUnfit
        expr: max(relais_nodes_unfit{job="relais"}) > sum(relais_limited{job="relais"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A node that Prometheus does not scrape is unfit"
          description: "The node has reported a fault of its own, such as a full disk or a failed health command."
          next_step: "Run `relais nodes` to see the node and the reason."

      - alert: RelaisNodeSuspended
        expr: max(relais_nodes_suspended{job="relais"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A node is suspended for a queue"
          description: "It keeps failing jobs that succeed on other nodes, so it gets only single jobs of that queue."
          next_step: "Run `relais nodes` to see the node, the queue and the last job that has failed."

      - alert: RelaisFailsOverOften
        expr: max(delta(relais_epoch{job="relais"}[1h])) > 3
        labels: {severity: warning}
        annotations:
          summary: "The dispatcher role moved {{ $value }} times within an hour"
          description: "At each change, no jobs are accepted or started for some tenths of a second."
          next_step: "Run `relais cluster failovers` to see the causes. Check the commit latency for a slow disk, and the lost connections for a bad network."

      - alert: RelaisReplicasDiffer
        expr: increase(relais_replicas_differ_total{job="relais"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica's data differs from that of {{ $labels.instance }}"
          description: "All replicas must have the same data. The data of this replica is damaged."
          next_step: "Find the name of the replica in the log of {{ $labels.instance }}, and stop that node. Keep a copy of its data directory for `relais journal verify`. Then join it again with an empty data directory."

      - alert: RelaisCertificateExpires
        expr: relais_certificate_expiry_time_seconds{job="relais", certificate!="authority"} - time() < 20 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} ({{ $labels.certificate }}) expires in {{ $value | humanizeDuration }}"
          description: "The node should have renewed it 30 days before the end. Other nodes refuse an expired certificate."
          next_step: "Find the reason in the log of {{ $labels.instance }}. The node must reach a voter, and the clocks must be right."

      - alert: RelaisAuthorityExpires
        expr: min(relais_certificate_expiry_time_seconds{job="relais", certificate="authority"}) - time() < 180 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate authority of the cluster expires in {{ $value | humanizeDuration }}"
          description: "All certificates of the cluster depend on it."
          next_step: "Run `relais cluster rotate-ca` while all nodes are online."

      - alert: RelaisBackupOverdue
        expr: max(relais_backup_overdue{job="relais"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The scheduled backups fail or are late"
          description: "If all machines are lost, everything since the last backup is lost."
          next_step: "Run `relais cluster status` to see the reason."

  - name: relais-jobs
    rules:
      - alert: RelaisQueueWaits
        expr: |
          max by (queue) (relais_queue_oldest_age_seconds{job="relais"}) > 600
          unless on (queue) (max by (queue) (relais_queue_paused{job="relais"}) == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The oldest job of queue {{ $labels.queue }} has waited {{ $value | humanizeDuration }}"
          description: "All slots are in use, a limit applies, or no node meets the job's requirements."
          next_step: "Run `relais jobs --queue {{ $labels.queue }} --state queued`, then `relais explain ID` to see why a job waits."

      - alert: RelaisScheduleFails
        expr: max by (schedule) (relais_schedule_status{job="relais", status=~"failing|late"})
        labels: {severity: critical}
        annotations:
          summary: "A run of schedule {{ $labels.schedule }} has failed or is late"
          description: "The alert ends when the failure is mended or dismissed, or when the schedule is paused."
          next_step: "Run `relais schedules show {{ $labels.schedule }}`, then `relais logs ID`."

      - alert: RelaisScheduleFallsBehind
        expr: max by (schedule) (relais_schedule_status{job="relais", status=~"skipping|missed|waiting|cancelled|incomplete"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The runs of schedule {{ $labels.schedule }} are skipped, missed or cancelled, or they wait or lack something"
          description: "No run has failed, but the work is not done either."
          next_step: "Run `relais schedules show {{ $labels.schedule }}`, then `relais explain ID`."

      - alert: RelaisAlertsUndelivered
        expr: max(relais_alerts_undelivered{job="relais"}) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} alerts of Relais have not reached their channels"
          description: "Each is tried for a day."
          next_step: "Run `relais alerts` to see the error, and `relais channels test NAME` after a repair."

      - alert: RelaisJobsFail
        expr: |
          max(rate(relais_jobs_finished_total{job="relais", outcome="failed"}[15m]))
            / max(sum without (outcome) (rate(relais_jobs_finished_total{job="relais"}[15m]))) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the jobs fail"
          description: "This is the share over 15 minutes. Attempts that are retried don't count."
          next_step: "Run `relais jobs --state failed` to list them, and `relais logs ID` to see the output of one."

      - alert: RelaisAttemptsLost
        expr: max(increase(relais_attempts_finished_total{job="relais", outcome="lost"}[15m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} attempts were lost within 15 minutes"
          description: "Their nodes died, were cut off from the dispatcher, or could not start them."
          next_step: "Run `relais nodes`, and read the logs of the nodes that ran them. If one job takes down its node each time, it fails with `lost_too_often`."

      - alert: RelaisStaleReports
        expr: increase(relais_stale_reports_total{job="relais"}[10m]) > 50
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused {{ $value | humanize }} reports from workers that follow another dispatcher"
          description: "A few are normal after a failover. Many mean that a node does not learn of the current dispatcher."
          next_step: "Run `relais cluster status` at each node. All must show the same epoch and dispatcher."

  - name: relais-services
    rules:
      - alert: RelaisServiceFails
        expr: max by (service) (relais_service_status{job="relais", status=~"failing|down"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Service {{ $labels.service }} is down or keeps failing"
          description: "No instance is healthy, or an instance has failed twice or more in a row."
          next_step: "Run `relais services show {{ $labels.service }}`, then `relais services logs {{ $labels.service }}`."

      - alert: RelaisServiceDegraded
        expr: max by (service) (relais_service_status{job="relais", status="degraded"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Some instances of service {{ $labels.service }} are not healthy"
          description: "They find no node, or take long to start."
          next_step: "Run `relais services show {{ $labels.service }}` to see why."

  - name: relais-node
    rules:
      - alert: RelaisCommitsSlow
        expr: |
          histogram_quantile(0.99, sum by (le) (rate(relais_journal_commit_seconds_bucket{job="relais"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of the commit latency is {{ $value | humanizeDuration }}"
          description: "Every submit and every result waits until a majority of the voters has it on disk."
          next_step: "Compare the sync times of the nodes in the dashboard. The usual cause is a disk that other programs use too. If all disks are fast, check the network latency between the voters."

      - alert: RelaisDiskFillsUp
        expr: |
          relais_data_free_bytes{job="relais"} < 1e9
          or relais_data_free_bytes{job="relais"} and predict_linear(relais_data_free_bytes{job="relais"}[1h], 4 * 3600) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of disk space: {{ $value | humanize1024 }}B are free"
          description: "At this rate the disk is full within 4 hours, or less than 1 GB is free. If a majority of the voters has no space, submits fail with 507."
          next_step: "Free disk space, or keep ended jobs for a shorter time: `relais cluster set retention=2d`."

      - alert: RelaisOutputLogLosesLines
        expr: increase(relais_output_log_lines_lost_total{job="relais"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops lines of its output log"
          description: "The file of `--output-log` can't be written, or jobs print faster than it takes their lines."
          next_step: "Look for an error in the node's log, and check the disk and the log shipper."

      - alert: RelaisActorStuck
        expr: relais_actor_idle_seconds{job="relais"} > 5
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.actor }} actor of {{ $labels.instance }} has not run for {{ $value | humanizeDuration }}"
          description: "It normally runs many times per second. The machine is overloaded, or the actor hangs."
          next_step: "Run `relais node show NAME` to see all actors. If the machine is not overloaded, restart the node."

      - alert: RelaisActorDied
        expr: increase(relais_actor_restarts_total{job="relais"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.actor }} actor of {{ $labels.instance }} crashed and was restarted"
          description: "After five crashes within a minute the node stops with exit code 70."
          next_step: "Find the panic in the node's log, and report it."

      - alert: RelaisMailboxFillsUp
        expr: relais_actor_mailbox_depth{job="relais", actor=~"dispatcher|worker"} > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} inputs wait for the {{ $labels.actor }} actor of {{ $labels.instance }}"
          description: "If more than 50,000 wait, the dispatcher refuses new ones with 503."
          next_step: "Submit jobs in batches (POST /v1/jobs:batch), and check the commit latency."

      - alert: RelaisFilesRunOut
        expr: process_open_fds{job="relais"} / process_max_fds{job="relais"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: "Without free file descriptors, connections wait and jobs can't start."
          next_step: "Raise the limit (`LimitNOFILE=` or `ulimit -n`), or find the client that keeps connections open."

      # For a health probe, 503 is an ordinary answer. Its many successes would also hide real errors.
      - alert: RelaisHttpErrors
        expr: |
          sum by (instance) (rate(relais_http_requests_total{job="relais", code="5xx", route!~"/readyz|/livez|/v1/services/.+/here"}[5m]))
            / sum by (instance) (rate(relais_http_requests_total{job="relais", route!~"/readyz|/livez|/v1/services/.+/here"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} responds to {{ $value | humanizePercentage }} of its requests with a 5xx status"
          description: "The status is 503 while there is no dispatcher, and 507 while a majority of the voters has no disk space."
          next_step: "Run `relais cluster status` to see the reason. Each response contains it, too."
