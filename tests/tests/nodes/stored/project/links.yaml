workflow: region
defaults: {queue: flows}
params:
  name: {type: string}
steps:
  count:
    task: {name: count, args: ["${{ params.name }}"]}
---
# One child has ended, one waits for an external worker, and one has not started.
workflow: sales
defaults: {queue: flows}
timeout: 30d
result: ${{ steps.regions.results | sum }}
steps:
  regions:
    for_each: ${{ vars.regions }}
    parallel: 1
    workflow: {name: region, params: {name: "${{ item }}"}}
---
# It can't start for the child that has ended while the other children are open.
workflow: atlas
defaults: {queue: flows}
on:
  after: {workflows: [region]}
steps:
  draw: {run: "true"}
---
workflow: stock
defaults: {queue: flows}
steps:
  ask:
    approval: {text: "Is the stock counted?"}
---
# Only one of its two workflows has succeeded.
workflow: forecast
defaults: {queue: flows}
on:
  after: {workflows: [sales, stock]}
steps:
  train: {run: "true"}
---
workflow: review
defaults: {queue: flows}
steps:
  yesterday:
    wait: {workflow: sales, shift: -1d, timeout: 30d}
---
workflow: resting
defaults: {queue: flows}
steps:
  rest:
    wait: {duration: 1h}
---
workflow: overdue
defaults: {queue: flows}
timeout: 1h
steps:
  rest:
    wait: {duration: 20d}
  tidy:
    needs: {rest: finished}
    run: "true"
