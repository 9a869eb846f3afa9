schedule: check-disk
cron: "*/15 * * * *"
job: {kind: exec, payload: {command: [df, -h, .]}}
---
service: clock
command: [sh, -c, "while date; do sleep 5; done"]
count: 2
healthy_for: 2s
