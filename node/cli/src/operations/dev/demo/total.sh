#!/bin/sh
# Adds up the order files, saves the totals as the step's result, and draws a bar chart of revenue by shop.
set -eu

awk -F , -v result="$RELAIS_RESULT_FILE" '
FNR > 1 { orders++; revenue += $3; of_shop[$2] += $3 }

END {
    printf "{\"orders\": %d, \"revenue\": %d}\n", orders, revenue > result
    print orders " orders, total revenue " revenue

    chart = "chart.svg"
    print "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"480\" height=\"130\" font-family=\"sans-serif\">" > chart
    for (shop in of_shop) {
        top = 10 + 40 * bars++
        width = 400 * of_shop[shop] / revenue
        printf "<text x=\"10\" y=\"%d\">%s</text>\n", top + 20, shop > chart
        printf "<rect x=\"70\" y=\"%d\" width=\"%d\" height=\"30\" fill=\"#2f6fbd\"/>\n", top, width > chart
        printf "<text x=\"%d\" y=\"%d\">%d</text>\n", width + 78, top + 20, of_shop[shop] > chart
    }
    print "</svg>" > chart
}' "$@"
