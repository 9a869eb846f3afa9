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

steps:
  # Later steps find the new files in `new/`. If they aren't merged, the next run gets them again.
  fetch:
    copy:
      from: {connection: partner, path: "outbox/${{ params.region }}/", include: ["*.csv"], modified: {since: last_success}}
      to: {path: new/}
      cursor: {name: "orders-${{ params.region }}", commit: {after: merge}}

  archive:
    needs: [fetch]
    copy:
      from: {path: new/}
      to: {connection: lake, path: "raw/${{ params.region }}/${{ run.date }}/"}

  clear:
    needs: [archive]
    sql: {connection: dwh, query: DELETE FROM stage}

  load:
    needs: [clear]
    copy:
      from: {path: new/, format: csv}
      to: {connection: dwh, table: stage, upsert: id}

  merge:
    needs: [load]
    sql: {connection: dwh, file: merge.sql}

  total:
    needs: [merge]
    sql:
      connection: dwh
      file: total.sql
      params: {day: "${{ run.date }}"}
      expect: {amount: {min: 0}}

  report:
    needs: [total]
    if: ${{ steps.total.result.rows[0].orders > 0 }}
    files: [scripts/]
    env:
      DAY: ${{ run.date }}
      ORDERS: ${{ steps.total.result.rows[0].orders }}
      AMOUNT: ${{ steps.total.result.rows[0].amount }}
    run: scripts/report.py > report.html
    keep: [report.html]

  check:
    needs: [report]
    if: ${{ params.publish }}
    approval: {text: "Publish ${{ run.date }}?", by: [finance], timeout: 2d}

  publish:
    needs: [check]
    copy:
      from: {path: report.html}
      to: {connection: lake, path: "reports/${{ run.date }}.html"}

  unlock:
    needs: {publish: finished}
    without_approval: true
    http: {method: POST, url: "https://erp.example.org/unlock?day=${{ run.date }}"}
