workflow: words
description: Counts the letters of each word, and adds them up.

params:
  text: {type: string, default: one two three}

defaults:
  shell: bash

steps:
  count:
    for_each: ${{ params.text | split(' ') }}
    env: {WORD: "${{ item }}"}
    run: printf %s "$WORD" | wc -m > "$RELAIS_RESULT_FILE"

  report:
    needs: [count]
    env: {LETTERS: "${{ steps.count.results | sum }}"}
    run: echo "$LETTERS letters" > report.txt
    keep: [report.txt]

  show:
    needs: [report]
    run: cat report.txt

  complain:
    needs: {show: failed}
    run: echo "a step has failed" >&2
