# yaml-language-server: $schema=relais.schema.json
workflow: NAME-report

# To run this workflow every night, uncomment these lines and run `relais apply . --prune` again.
# on:
#   schedule: {cron: "30 2 * * *"}

steps:
  measure:
    # The script is uploaded to the node that runs the step.
    files: [report.sh]
    command: [sh, report.sh]
    retry: 2
    timeout: 10m

  print:
    needs: [measure]
    command: [echo, "${{ vars.greeting }}, the disk has ${{ steps.measure.result.free_mb }} MB free"]
