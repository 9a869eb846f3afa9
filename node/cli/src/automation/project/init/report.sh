#!/bin/sh
set -eu

echo "checking free disk space on $(uname -n)"
free_mb=$(df -Pm . | awk 'NR == 2 { print $4 }')

# Later steps can read the JSON in this file.
echo "{\"free_mb\": $free_mb}" >"$RELAIS_RESULT_FILE"
