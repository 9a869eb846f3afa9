workflow: prices
description: Updates the price list once someone approves the new prices.
params:
  percent: {type: integer, default: 3, description: Price increase in percent}

steps:
  calculate:
    env: {PERCENT: "${{ params.percent }}"}
    run: |
      echo 'article,old cents,new cents' > prices.csv
      for article in tea,450 coffee,890 cocoa,620; do
        echo "$article,$(( ${article#*,} * (100 + PERCENT) / 100 ))" >> prices.csv
      done
    keep: [prices.csv]
  review:
    needs: [calculate]
    approval: {text: "Raise all prices by ${{ params.percent }} %?"}
  publish:
    needs: [review]
    run: cat prices.csv
