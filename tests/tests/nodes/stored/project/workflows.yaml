# The items above 1 go to an external worker that does not come, so a run stays in the middle of its for_each.
workflow: squares
description: The first version.
params:
  word: {type: string, default: plain}
defaults: {queue: flows}
alert: {to: [ops]}
steps:
  write:
    env: {WORD: "${{ params.word }}"}
    run: echo "kept $WORD" > kept.txt; echo '[1, 2, 3]' > "$RELAIS_RESULT_FILE"
    keep: [kept.txt]
  never:
    needs: {write: failed}
    run: exit 1
  square:
    needs: [write]
    for_each: ${{ steps.write.result }}
    parallel: 1
    task: {name: square, args: ["${{ item }}"]}
  report:
    needs: [square]
    files: [report.sh]
    env: {WORD: "${{ params.word }}", SQUARES: "${{ steps.square.results | tojson }}"}
    run: sh report.sh
---
workflow: release
defaults: {queue: flows}
on:
  webhook: {secret: {secret: signing}}
steps:
  ask:
    approval: {text: "Publish ${{ run.date }}?", timeout: 30d}
  publish:
    needs: [ask]
    run: "true"
---
# A run waits for an approval, and a backfill starts one run at a time.
workflow: daily
defaults: {queue: flows}
on:
  schedule: {cron: "0 0 1 1 *"}
steps:
  ask:
    approval: {text: "Load ${{ run.date }}?"}
---
workflow: inbox
defaults: {queue: flows}
params:
  file: {type: string}
on:
  files: {connection: disk, path: inbox/, include: ["*.csv"], every: 1s, quiet: 0s}
steps:
  note:
    command: [echo, "${{ params.file }}"]
