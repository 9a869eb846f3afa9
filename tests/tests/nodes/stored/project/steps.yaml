connection: shop
type: sqlite
path: /tmp/relais-stored/files/shop.db
sql: true
---
# A run stays at three steps: `ready` lacks its file, `second` is in a paused queue, and the receiver puts off `tell`.
workflow: delivery
defaults: {queue: flows, shell: bash}
keep_in: disk:scratch
steps:
  large:
    run: head -c 17000000 /dev/zero > weights.bin
    keep: ["*.bin"]
  fetch:
    copy:
      from: {connection: disk, path: meters/, modified: {since: last_success}}
      to: {path: fetched/}
  optional:
    run: exit 1
    allow_failure: true
  first:
    sql:
      connection: shop
      query: create table visits (day text); insert into visits values (:day)
      params: {day: "${{ run.date }}"}
  second:
    needs: [first]
    queue: held
    sql:
      connection: shop
      query: insert into visits values (:day); select day from visits order by day
      params: {day: "${{ run.date | add('1d') }}"}
      expect: {rows: 2}
  tell:
    needs: [first]
    retry: {max_attempts: 100, initial_interval: 5s, maximum_interval: 5s}
    message: {to: [ops], subject: Visits, text: "Loaded ${{ run.date }}"}
  ready:
    wait:
      file: {connection: disk, path: "ready/*.csv"}
      every: 2s
      quiet: 0s
      timeout: 4h
  measure:
    needs: {large: succeeded, ready: succeeded, optional: ran}
    run: wc -c < weights.bin > "$RELAIS_RESULT_FILE"
  publish:
    needs: [fetch, ready]
    copy:
      from: {path: fetched/}
      to: {connection: disk, path: published/}
---
workflow: meters
defaults: {queue: flows}
steps:
  load:
    copy:
      from: {connection: disk, path: meters/, modified: {since: last_success}}
      to: {connection: disk, path: loaded/}
---
# A second run waits for its turn.
workflow: payment
defaults: {queue: flows}
overlap: queue
on:
  webhook:
    secret: {secret: signing}
    if: ${{ headers['X-Event'] == 'invoice' }}
steps:
  ask:
    approval: {text: "Pay?", by: ["group:finance"], exclude_starter: true}
  tidy:
    needs: {ask: finished}
    without_approval: true
    run: "true"
