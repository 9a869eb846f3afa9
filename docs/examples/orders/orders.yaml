workflow: orders
description: Loads the partner's order files and publishes a report.

params:
  region: {type: string, choices: [eu, us], default: eu}
  publish: {type: boolean, default: true}

on:
  schedule: {cron: "30 2 * * *", time_zone: Europe/Paris, missed: all, overlap: queue}
  webhook:
    secret: {secret: partner-hook}
    params: {region: "${{ body.region }}"}

alert: {to: [ops], late: 2h}

defaults:
  shell: bash
  queue: etl
  timeout: 30m
  retry: {max_attempts: 3}
  files: [scripts/]
  env: {LAKE: "https://lake.example.org/data", LAKE_KEY: {secret: lake-key}, DAY: "${{ run.date }}"}

steps:
  fetch:
    copy:
      from: {connection: partner, path: outbox/, include: ["*.csv"]}
      to: {connection: lake, path: "raw/${{ params.region }}/${{ run.date }}/"}

  list:
    needs: [fetch]
    env: {REGION: "${{ params.region }}"}
    run: scripts/list.py "$REGION" "$DAY" > "$RELAIS_RESULT_FILE"

  load:
    needs: [list]
    for_each: ${{ steps.list.result.files }}
    parallel: 8
    env: {DATABASE: "postgresql://etl@dwh.example.org/dwh", PGPASSWORD: {secret: dwh}}
    command: [scripts/load.py, --, "${{ item }}"]

  report:
    needs: [load]
    if: ${{ steps.load.results | length > 0 }}
    env: {ROWS: "${{ steps.load.results | map(attribute='rows') | sum }}"}
    run: scripts/report.py "$ROWS" > report.html
    keep: [report.html]

  check:
    needs: [report]
    if: ${{ params.publish }}
    approval: {text: "Publish ${{ run.date }}?", by: [finance], timeout: 2d}

  publish:
    needs: [check]
    run: scripts/lake.sh "/reports/$DAY.html" --upload-file report.html

  unlock:
    needs: {publish: finished}
    without_approval: true
    http: {method: POST, url: "https://erp.example.org/unlock?day=${{ run.date }}"}
