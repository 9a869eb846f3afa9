#!/bin/sh
# Simulates a download by generating one day's orders for one shop.
set -eu

shop=$1
seed=$(echo "$shop $RELAIS_DATE" | cksum | cut -c 1-6)

awk -v shop="$shop" -v seed="$seed" 'BEGIN {
    srand(seed)
    print "order,shop,amount"
    for (left = 20 + int(rand() * 60); left > 0; left--) print seed + left "," shop "," 5 + int(rand() * 95)
}' >"$shop.csv"

echo "fetched $(($(wc -l <"$shop.csv") - 1)) orders from $shop for $RELAIS_DATE"
