queue: flows
weight: 3
---
connection: disk
type: file
path: /tmp/relais-stored/files
---
channel: ops
type: webhook
url: {secret: receiver}
secret: {secret: signing}
---
schedule: nightly
cron: "30 2 29 2 *"
time_zone: Europe/Paris
skip_dates: ["12-25"]
start_deadline: 1h
random_delay: 1m
missed: once
overlap: queue
alert: {to: [ops], late: 300d}
job: {kind: noop, queue: held, payload: {}, array: {count: 2}}
---
service: sleeper
command: [sleep, "100000"]
env: {PASSWORD: {secret: password}}
count: 2
grace: 1s
health: {command: ["true"], every: 1s, start_period: 1m}
alert: {to: [ops], late: 1d}
---
service: companion
command: [sleep, "100000"]
with: sleeper
alert: {to: [ops], late: 1d}
