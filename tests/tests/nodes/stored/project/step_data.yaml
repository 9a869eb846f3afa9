# The steps in the queue `held` wait until a test resumes it.
workflow: intake
defaults: {queue: flows}
params:
  tables: {type: list}
result: ${{ steps.count.results }}
steps:
  found:
    list: {connection: disk, path: "intake/*.xlsx", quiet: 0s}
  check:
    run: echo details > report.txt; exit 3
    keep: [report.txt]
    allow_failure: true
  load:
    needs: [found]
    queue: held
    for_each: ${{ steps.found.result.files }}
    copy:
      from: {connection: disk, path: "${{ item }}", format: xlsx}
      to: {connection: shop, table: prices}
  count:
    needs: [load]
    for_each: ${{ params.tables }}
    allowed_names: [prices]
    sql: {connection: shop, query: "select sum(cents) as cents from ${{ item }}"}
  tidy:
    needs: {load: succeeded, check: ran}
    if: ${{ steps.check.error != '' }}
    for_each: ${{ steps.found.result.files }}
    delete: {connection: disk, path: "${{ item }}", quiet: 0s}
---
workflow: draft
defaults: {queue: flows}
steps:
  write:
    run: echo 41 > number
    keep: [number]
