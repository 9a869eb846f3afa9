workflow: payments
description: Books the payments from the bank statement.
on: {schedule: {cron: "0 6 * * *"}}

steps:
  fetch:
    # Simulates a download. One amount has a decimal comma.
    run: |
      cat > payments.csv <<'END'
      invoice;amount;currency
      1041;120.00;EUR
      1042;75.50;EUR
      1043;12,50;EUR
      1044;310.00;EUR
      END
    keep: [payments.csv]

  book:
    needs: [fetch]
    command: [sh, book.sh]
    files: [book.sh]

  report:
    needs: [book]
    command: [echo, "booked ${{ steps.book.result }} EUR"]
