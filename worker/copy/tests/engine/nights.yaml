workflow: sales
on: {schedule: {cron: "30 2 29 2 *"}}
timeout: 3h
steps:
  load:
    copy:
      from: {connection: partner, path: outbox/, format: csv, modified: {since: last_success}}
      to: {connection: dwh, table: raw}
  regions:
    needs: [load]
    for_each: ${{ vars.regions }}
    workflow: {name: region, params: {name: "${{ item }}"}}
  total:
    needs: [regions]
    sql:
      connection: dwh
      query: select sum(amount) as sum from sales where day = :day
      params: {day: "${{ run.date | add('-1d') }}"}
  tell:
    needs: [total]
    message: {to: [finance], text: "${{ run.date | format('%d.%m.%Y') }}: ${{ steps.total.result.rows[0].sum }}"}
---
# No key protects these inserts, so a repeated one would show.
workflow: region
params: {name: {type: string}}
steps:
  book:
    sql:
      connection: dwh
      query: |
        insert into sales select * from raw where region = :name and day = :day;
        do $$ begin perform pg_sleep(0.3); end $$;
        select * from closed where region = :name
      params: {name: "${{ params.name }}", day: "${{ run.date | add('-1d') }}"}
      expect: {rows: 0}
---
workflow: stock
on: {schedule: {cron: "30 2 29 2 *"}}
steps: {count: {run: "true"}}
---
workflow: forecast
on: {after: {workflows: [sales, stock]}}
steps:
  train:
    requires: {labels: {node: n1}}
    env: {BYTES: "${{ vars.model_bytes if run.date == '2026-01-03' else 1000 }}"}
    run: mkdir model; head -c "$BYTES" /dev/urandom > model/weights; cksum model/weights > model/sum
    keep: [model/]
  predict:
    needs: [train]
    requires: {labels: {node: n2}}
    run: cksum model/weights | cmp - model/sum; wc -c < model/weights > "$RELAIS_RESULT_FILE"
  note:
    needs: [predict]
    sql:
      connection: dwh
      query: insert into forecasts values (:day, :bytes)
      params: {day: "${{ run.date }}", bytes: "${{ steps.predict.result }}"}
