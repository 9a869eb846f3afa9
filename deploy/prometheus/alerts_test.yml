# promtool test rules alerts_test.yml
rule_files:
  - alerts.yml

evaluation_interval: 15s

tests:
  - name: a healthy cluster has no alerts
    interval: 15s
    input_series:
      - {series: 'up{job="relais", instance="a"}', values: '1x80'}
      - {series: 'relais_has_dispatcher{job="relais", instance="a"}', values: '1x80'}
      - {series: 'relais_is_dispatcher{job="relais", instance="a"}', values: '1x80'}
      - {series: 'relais_high_availability{job="relais", instance="a"}', values: '1x80'}
      - {series: 'relais_journal_voters{job="relais", instance="a"}', values: '3x80'}
      - {series: 'relais_epoch{job="relais", instance="a"}', values: '1x20 2x59'}
    alert_rule_test:
      - {eval_time: 19m, alertname: RelaisNoDispatcher, exp_alerts: []}
      - {eval_time: 19m, alertname: RelaisNodeUnreachable, exp_alerts: []}
      - {eval_time: 19m, alertname: RelaisNoHighAvailability, exp_alerts: []}
      - {eval_time: 19m, alertname: RelaisFailsOverOften, exp_alerts: []}

  - name: one node in contact with the dispatcher is enough; otherwise the alert fires after 30 seconds
    interval: 15s
    input_series:
      - {series: 'relais_has_dispatcher{job="relais", instance="a"}', values: '0x40'}
      - {series: 'relais_has_dispatcher{job="relais", instance="b"}', values: '1x20 0x20'}
    promql_expr_test:
      - {expr: 'max(relais_has_dispatcher{job="relais"})', eval_time: 4m, exp_samples: [{value: 1}]}
    alert_rule_test:
      - {eval_time: 4m, alertname: RelaisNoDispatcher, exp_alerts: []}
      - eval_time: 7m
        alertname: RelaisNoDispatcher
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No node can reach a dispatcher"
              description: "Jobs can't be submitted or started. Running jobs are paused until a dispatcher is available again."
              next_step: "Run `relais cluster status` to see how many voters are missing. Start them, or repair the network between them. If they are permanently lost, run `relais cluster recover`."

  - name: certificates that were not renewed in time, and an expiring CA
    interval: 5m
    input_series:
      - {series: 'relais_certificate_expiry_time_seconds{job="relais", instance="a", certificate="node"}', values: '1730000x40'}
      - {series: 'relais_certificate_expiry_time_seconds{job="relais", instance="a", certificate="http"}', values: '2592000x40'}
      - {series: 'relais_certificate_expiry_time_seconds{job="relais", instance="a", certificate="authority"}', values: '15552000x40'}
      - {series: 'relais_certificate_expiry_time_seconds{job="relais", instance="b", certificate="authority"}', values: '15552000x40'}
    alert_rule_test:
      - {eval_time: 30m, alertname: RelaisCertificateExpires, exp_alerts: []}
      - eval_time: 2h
        alertname: RelaisCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: relais, instance: a, certificate: node}
            exp_annotations:
              summary: "A certificate on a (node) expires in 19d 22h 33m 20s"
              description: "The node should have renewed it 30 days before it expires. Other nodes reject expired certificates."
              next_step: "Look for the cause in the log on a. The node must be able to reach a voter, and the clocks must be correct."
      - eval_time: 2h
        alertname: RelaisAuthorityExpires
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The cluster's certificate authority (CA) expires in 179d 22h 0m 0s"
              description: "All of the cluster's certificates depend on this CA."
              next_step: "Run `relais cluster rotate-ca` while all nodes are online."

  - name: waiting jobs in paused queues cause no alert
    interval: 15s
    input_series:
      - {series: 'relais_queue_oldest_age_seconds{job="relais", instance="a", queue="slow"}', values: '590+15x60'}
      - {series: 'relais_queue_oldest_age_seconds{job="relais", instance="a", queue="held"}', values: '590+15x60'}
      - {series: 'relais_queue_paused{job="relais", instance="a", queue="held"}', values: '1x60'}
      - {series: 'relais_queue_paused{job="relais", instance="a", queue="slow"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RelaisQueueWaits
        exp_alerts:
          - exp_labels: {severity: warning, queue: slow}
            exp_annotations:
              summary: "The oldest job in queue slow has been waiting for 19m 50s"
              description: "All slots are in use, a limit applies, or no node meets the job's requirements."
              next_step: "Run `relais jobs --queue slow --state queued`, then `relais explain ID` to see why a job is waiting."

  - name: each unhealthy schedule raises one alert even though every node reports it
    interval: 15s
    input_series:
      - {series: 'relais_schedule_status{job="relais", instance="a", schedule="bills", status="failing"}', values: '1x80'}
      - {series: 'relais_schedule_status{job="relais", instance="b", schedule="bills", status="failing"}', values: '1x80'}
      - {series: 'relais_schedule_status{job="relais", instance="a", schedule="sync", status="missed"}', values: '1x80'}
      - {series: 'relais_schedule_status{job="relais", instance="a", schedule="fine", status="ok"}', values: '1x80'}
      - {series: 'relais_alerts_undelivered{job="relais", instance="a"}', values: '2x80'}
    alert_rule_test:
      - eval_time: 1m
        alertname: RelaisScheduleFails
        exp_alerts:
          - exp_labels: {severity: critical, schedule: bills}
            exp_annotations:
              summary: "A run of schedule bills failed or is late"
              description: "This alert clears when the failure is resolved or dismissed, or when the schedule is paused."
              next_step: "Run `relais schedules show bills`, then `relais logs ID`."
      - eval_time: 16m
        alertname: RelaisScheduleFallsBehind
        exp_alerts:
          - exp_labels: {severity: warning, schedule: sync}
            exp_annotations:
              summary: "Schedule sync has missed runs, or is missing a secret, connection or channel"
              description: "No run failed, but the scheduled work isn't getting done."
              next_step: "Run `relais schedules show sync`, then `relais explain ID`."
      - eval_time: 11m
        alertname: RelaisAlertsUndelivered
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "2 Relais alerts haven't been delivered to their channels"
              description: "Relais keeps retrying each delivery for a day."
              next_step: "Run `relais alerts` to see the error. After you fix it, run `relais channels test NAME`."

  - name: the job failure rate is correct even though every node counts all jobs
    interval: 15s
    input_series:
      - {series: 'relais_jobs_finished_total{job="relais", instance="a", outcome="succeeded"}', values: '0+8x200'}
      - {series: 'relais_jobs_finished_total{job="relais", instance="a", outcome="failed"}', values: '0+2x200'}
      - {series: 'relais_jobs_finished_total{job="relais", instance="b", outcome="succeeded"}', values: '0+8x200'}
      - {series: 'relais_jobs_finished_total{job="relais", instance="b", outcome="failed"}', values: '0+2x200'}
    alert_rule_test:
      - eval_time: 40m
        alertname: RelaisJobsFail
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "20% of jobs are failing"
              description: "This is the failure rate over the last 15 minutes. Attempts that are retried don't count."
              next_step: "Run `relais jobs --state failed` to list them, and `relais logs ID` to see a job's output."

  - name: a disconnected node raises an alert, unless no node has a dispatcher
    interval: 1m
    input_series:
      - {series: 'relais_data_outdated{job="relais", instance="a"}', values: '1x10'}
      - {series: 'relais_has_dispatcher{job="relais", instance="b"}', values: '1x5 0x4'}
    alert_rule_test:
      - eval_time: 4m
        alertname: RelaisNodeCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: relais, instance: a}
            exp_annotations:
              summary: "a is serving stale data"
              description: "The other nodes have a dispatcher, but this node can't reach it."
              next_step: "Run `relais doctor` on that node, and fix its network connection."
      - {eval_time: 9m, alertname: RelaisNodeCutOff, exp_alerts: []}

  - name: a failing service raises an alert, but stopped services and health probes don't
    interval: 1m
    input_series:
      - {series: 'relais_service_status{job="relais", instance="a", service="web", status="failing"}', values: '1x20'}
      - {series: 'relais_service_status{job="relais", instance="a", service="old", status="stopped"}', values: '1x20'}
      - {series: 'relais_http_requests_total{job="relais", instance="a", route="/v1/services/{name}/here", code="5xx"}', values: '0+600x20'}
      - {series: 'relais_http_requests_total{job="relais", instance="a", route="/metrics", code="2xx"}', values: '0+4x20'}
    alert_rule_test:
      - {eval_time: 15m, alertname: RelaisHttpErrors, exp_alerts: []}
      - eval_time: 15m
        alertname: RelaisServiceFails
        exp_alerts:
          - exp_labels: {severity: critical, service: web}
            exp_annotations:
              summary: "Service web is down or keeps failing"
              description: "No instance is healthy, or an instance failed at least twice in a row."
              next_step: "Run `relais services show web`, then `relais services logs web`."
