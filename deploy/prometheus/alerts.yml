# Alerts for a Relais cluster that is scraped as `job="relais"`, as in prometheus.yml.
# Every node with a journal replica reports cluster-wide job and attempt totals, so aggregate them with `max`, not `sum`.
groups:
  - name: relais-cluster
    rules:
      - alert: RelaisNodeUnreachable
        expr: up{job="relais"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} isn't responding"
          description: "If the node stays unreachable, its running jobs are restarted on other nodes."
          next_step: "Run `relais nodes` on another node to see this node's last known state. Restart the node with the same data directory."

      - alert: RelaisNoDispatcher
        expr: max(relais_has_dispatcher{job="relais"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node can reach a dispatcher"
          description: "Jobs can't be submitted or started. Running jobs are paused until a dispatcher is available again."
          next_step: "Run `relais cluster status` to see how many voters are missing. Start them, or repair the network between them. If they are permanently lost, run `relais cluster recover`."

      - alert: RelaisNodeCutOff
        expr: relais_data_outdated{job="relais"} == 1 and on () max(relais_has_dispatcher{job="relais"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is serving stale data"
          description: "The other nodes have a dispatcher, but this node can't reach it."
          next_step: "Run `relais doctor` on that node, and fix its network connection."

      - alert: RelaisSeveralDispatchers
        expr: sum(relais_is_dispatcher{job="relais"}) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes are acting as the dispatcher"
          description: "Either both nodes of a two-node cluster are running independently after a network failure, or Prometheus is scraping two clusters as one job."
          next_step: "Run `relais cluster status` on each node. If the generations differ, repair the network so that the nodes can merge. If the cluster IDs differ, scrape the clusters as separate jobs."

      - alert: RelaisNoHighAvailability
        expr: max(relais_high_availability{job="relais"}) == 0 and max(relais_journal_voters{job="relais"}) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster would not survive the loss of one more machine"
          description: "A voter is missing, or all voters are on one machine."
          next_step: "Run `relais cluster status` to see which failures the cluster can tolerate. Start the missing voter, or add another node."

      - alert: RelaisNodeOffline
        expr: max(relais_nodes{job="relais", standing="offline"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are offline"
          description: "They stopped responding, so their running jobs are restarted on other nodes."
          next_step: "Run `relais nodes` to see which nodes are offline and for how long."

      - alert: RelaisNodeLimited
        expr: relais_limited{job="relais"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is limited"
          description: "Its disk is full or broken, it is running out of file descriptors or processes, its health command is failing, its clock is wrong, or one of its actors keeps crashing."
          next_step: "Run `relais nodes` to see the reason, and `relais doctor` on that machine for details."

      # Prometheus may not be able to reach every worker, for example if some are behind a firewall.
      - alert: RelaisNodesUnfit
        expr: max(relais_nodes_unfit{job="relais"}) > sum(relais_limited{job="relais"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A node that Prometheus does not scrape is unfit"
          description: "The node reported a local problem, such as a full disk or a failed health command."
          next_step: "Run `relais nodes` to see the node and the reason."

      - alert: RelaisNodeSuspended
        expr: max(relais_nodes_suspended{job="relais"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A node is suspended for a queue"
          description: "The queue's jobs keep failing on this node but succeed on others, so the node receives only occasional jobs from that queue."
          next_step: "Run `relais nodes` to see the node, the queue and the last failed job."

      - alert: RelaisFailsOverOften
        expr: max(delta(relais_epoch{job="relais"}[1h])) > 3
        labels: {severity: warning}
        annotations:
          summary: "The dispatcher role moved {{ $value }} times in the last hour"
          description: "Each time the role moves, jobs can't be submitted or started for a few tenths of a second."
          next_step: "Run `relais cluster failovers` to see the causes. High commit latency suggests a slow disk, and lost connections suggest a network problem."

      - alert: RelaisReplicasDiffer
        expr: increase(relais_replicas_differ_total{job="relais"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica's data doesn't match the data on {{ $labels.instance }}"
          description: "All replicas must contain identical data, so this replica is corrupt."
          next_step: "Find the replica's name in the log on {{ $labels.instance }}, and stop that node. Keep a copy of its data directory for `relais journal verify`. Then rejoin the node with an empty data directory."

      - alert: RelaisCertificateExpires
        expr: relais_certificate_expiry_time_seconds{job="relais", certificate!="authority"} - time() < 20 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate on {{ $labels.instance }} ({{ $labels.certificate }}) expires in {{ $value | humanizeDuration }}"
          description: "The node should have renewed it 30 days before it expires. Other nodes reject expired certificates."
          next_step: "Look for the cause in the log on {{ $labels.instance }}. The node must be able to reach a voter, and the clocks must be correct."

      - alert: RelaisAuthorityExpires
        expr: min(relais_certificate_expiry_time_seconds{job="relais", certificate="authority"}) - time() < 180 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster's certificate authority (CA) expires in {{ $value | humanizeDuration }}"
          description: "All of the cluster's certificates depend on this CA."
          next_step: "Run `relais cluster rotate-ca` while all nodes are online."

      - alert: RelaisBackupOverdue
        expr: max(relais_backup_overdue{job="relais"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled backups are failing or overdue"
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
          summary: "The oldest job in queue {{ $labels.queue }} has been waiting for {{ $value | humanizeDuration }}"
          description: "All slots are in use, a limit applies, or no node meets the job's requirements."
          next_step: "Run `relais jobs --queue {{ $labels.queue }} --state queued`, then `relais explain ID` to see why a job is waiting."

      - alert: RelaisScheduleFails
        expr: max by (schedule) (relais_schedule_status{job="relais", status=~"failing|late"})
        labels: {severity: critical}
        annotations:
          summary: "A run of schedule {{ $labels.schedule }} failed or is late"
          description: "This alert clears when the failure is resolved or dismissed, or when the schedule is paused."
          next_step: "Run `relais schedules show {{ $labels.schedule }}`, then `relais logs ID`."

      - alert: RelaisScheduleFallsBehind
        expr: max by (schedule) (relais_schedule_status{job="relais", status=~"missed|incomplete"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Schedule {{ $labels.schedule }} has missed runs, or is missing a secret, connection or channel"
          description: "No run failed, but the scheduled work isn't getting done."
          next_step: "Run `relais schedules show {{ $labels.schedule }}`, then `relais explain ID`."

      - alert: RelaisAlertsUndelivered
        expr: max(relais_alerts_undelivered{job="relais"}) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} Relais alerts haven't been delivered to their channels"
          description: "Relais keeps retrying each delivery for a day."
          next_step: "Run `relais alerts` to see the error. After you fix it, run `relais channels test NAME`."

      - alert: RelaisJobsFail
        expr: |
          max(rate(relais_jobs_finished_total{job="relais", outcome="failed"}[15m]))
            / max(sum without (outcome) (rate(relais_jobs_finished_total{job="relais"}[15m]))) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of jobs are failing"
          description: "This is the failure rate over the last 15 minutes. Attempts that are retried don't count."
          next_step: "Run `relais jobs --state failed` to list them, and `relais logs ID` to see a job's output."

      - alert: RelaisAttemptsLost
        expr: max(increase(relais_attempts_finished_total{job="relais", outcome="lost"}[15m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} attempts were lost in the last 15 minutes"
          description: "Their nodes died, were cut off from the dispatcher, or could not start them."
          next_step: "Run `relais nodes`, and check the logs on the nodes that ran these attempts. A job that takes down its node on every attempt fails with `lost_too_often`."

      - alert: RelaisStaleReports
        expr: increase(relais_stale_reports_total{job="relais"}[10m]) > 50
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected {{ $value | humanize }} reports from workers that follow another dispatcher"
          description: "A few are normal after a failover. A large number means that a node hasn't discovered the current dispatcher."
          next_step: "Run `relais cluster status` on each node. Every node must show the same epoch and dispatcher."

  - name: relais-services
    rules:
      - alert: RelaisServiceFails
        expr: max by (service) (relais_service_status{job="relais", status=~"failing|down"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Service {{ $labels.service }} is down or keeps failing"
          description: "No instance is healthy, or an instance failed at least twice in a row."
          next_step: "Run `relais services show {{ $labels.service }}`, then `relais services logs {{ $labels.service }}`."

      - alert: RelaisServiceDegraded
        expr: max by (service) (relais_service_status{job="relais", status="degraded"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Some instances of service {{ $labels.service }} are not healthy"
          description: "Either no node is available to run them, or they are slow to start."
          next_step: "Run `relais services show {{ $labels.service }}` to see why."

  - name: relais-node
    rules:
      - alert: RelaisCommitsSlow
        expr: |
          histogram_quantile(0.99, sum by (le) (rate(relais_journal_commit_seconds_bucket{job="relais"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile commit latency is {{ $value | humanizeDuration }}"
          description: "Every submission and job result waits until a majority of the voters have written it to disk."
          next_step: "Compare the nodes' sync times on the dashboard. The usual cause is a disk shared with other programs. If all disks are fast, check the network latency between the voters."

      - alert: RelaisDiskFillsUp
        expr: |
          relais_data_free_bytes{job="relais"} < 1e9
          or relais_data_free_bytes{job="relais"} and predict_linear(relais_data_free_bytes{job="relais"}[1h], 4 * 3600) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of disk space: {{ $value | humanize1024 }}B free"
          description: "Less than 1 GB is free, or the disk will be full within 4 hours at the current rate. If a majority of the voters run out of space, submissions fail with 507."
          next_step: "Free up disk space, or shorten the retention period for finished jobs: `relais cluster set retention=2d`."

      - alert: RelaisOutputLogLosesLines
        expr: increase(relais_output_log_lines_lost_total{job="relais"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping lines from its output log"
          description: "The node can't write to the `--output-log` file, or jobs are producing output faster than it can be written."
          next_step: "Look for an error in the node's log, and check the disk and the log shipper."

      - alert: RelaisActorStuck
        expr: relais_actor_idle_seconds{job="relais"} > 5
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.actor }} actor on {{ $labels.instance }} has not run for {{ $value | humanizeDuration }}"
          description: "This actor normally runs many times per second. Either the machine is overloaded or the actor is stuck."
          next_step: "Run `relais node show NAME` to see all actors. If the machine is not overloaded, restart the node."

      - alert: RelaisActorDied
        expr: increase(relais_actor_restarts_total{job="relais"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.actor }} actor on {{ $labels.instance }} crashed and was restarted"
          description: "If an actor crashes five times within a minute, the node exits with code 70."
          next_step: "Find the panic in the node's log, and report it."

      - alert: RelaisMailboxFillsUp
        expr: relais_actor_mailbox_depth{job="relais", actor=~"dispatcher|worker"} > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} messages are queued for the {{ $labels.actor }} actor on {{ $labels.instance }}"
          description: "If more than 50,000 messages are queued, the dispatcher rejects new requests with 503."
          next_step: "Submit jobs in batches (POST /v1/jobs:batch), and check the commit latency."

      - alert: RelaisFilesRunOut
        expr: process_open_fds{job="relais"} / process_max_fds{job="relais"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its file descriptors"
          description: "If the node runs out of file descriptors, new connections have to wait and jobs can't start."
          next_step: "Raise the limit (`LimitNOFILE=` or `ulimit -n`), or find the client that keeps connections open."

      # Health probes are excluded: 503 is a normal response to them, and their many successful requests would mask real errors.
      - alert: RelaisHttpErrors
        expr: |
          sum by (instance) (rate(relais_http_requests_total{job="relais", code="5xx", route!~"/readyz|/livez|/v1/services/.+/here"}[5m]))
            / sum by (instance) (rate(relais_http_requests_total{job="relais", route!~"/readyz|/livez|/v1/services/.+/here"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is responding to {{ $value | humanizePercentage }} of requests with a 5xx status"
          description: "The node returns 503 while there is no dispatcher, and 507 while a majority of the voters are out of disk space."
          next_step: "Run `relais cluster status` to see the reason. Each error response also includes the reason."
