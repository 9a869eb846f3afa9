queue: lab
concurrency: 2
---
channel: lab-chat
type: webhook
url: {secret: lab-url}
---
schedule: lab-cleanup
cron: "0 0 29 2 *"
job: {kind: noop, queue: lab, payload: {}}
---
# `models` is generated, and has enough files to be stored as a set.
workflow: lab-build
defaults: {queue: lab}
steps:
  count:
    files: [models]
    run: cat models/* | wc -l > "$RELAIS_RESULT_FILE"
