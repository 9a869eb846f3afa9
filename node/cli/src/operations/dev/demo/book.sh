#!/bin/sh
# Adds up the payments, and fails on an amount that is not a number.
#
# To accept a decimal comma, remove the `#` before `sub` below. Then run `relais apply` on this directory and retry the run.
set -eu

awk -F ';' -v result="$RELAIS_RESULT_FILE" '
NR > 1 {
    # sub(",", ".", $2)
    if ($2 !~ /^[0-9]+[.][0-9]+$/) {
        print "payments.csv, line " NR ": the amount " $2 " is not a number" > "/dev/stderr"
        exit 1
    }
    print "invoice " $1 " is paid"
    sum += $2
}

END { print sum > result }' payments.csv
