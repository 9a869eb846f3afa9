workflow: rates
defaults: {queue: flows}
alert: {to: [ops]}
params:
  source: {type: string, default: bank}
steps:
  fetch:
    task: {name: rates, args: ["${{ run.last_success_time }}"]}
---
workflow: invoices
defaults: {queue: flows}
steps:
  send: {run: "true"}
---
# It is late, because the rates of the previous day are still missing.
workflow: closing
defaults: {queue: flows}
alert: {to: [ops], late: 1s}
on:
  after: {workflows: [{workflow: rates, shift: -1d, params: {source: bank}}, invoices]}
steps:
  close: {run: "true"}
---
workflow: budget
defaults: {queue: flows}
alert: {to: [ops]}
on:
  schedule: {cron: "0 0 1 1 *"}
steps:
  plan: {task: {name: budget}}
---
schedule: wages
cron: "0 18 25 12 *"
skip_dates: ["12-25"]
move_skipped: before
job: {kind: noop, payload: {}}
