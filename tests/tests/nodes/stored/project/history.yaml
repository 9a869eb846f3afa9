queue: brief
retention: {age: 1s}
---
workflow: summarized
defaults: {queue: brief}
steps:
  work: {run: "true"}
---
# Its first step is marked as done, and the second one waits in a paused queue.
workflow: marked
defaults: {queue: flows}
steps:
  count: {run: exit 1}
  report:
    needs: [count]
    queue: held
    env: {COUNT: "${{ steps.count.result }}"}
    run: echo "$COUNT" > "$RELAIS_RESULT_FILE"
