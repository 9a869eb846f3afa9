workflow: stock
description: Counts the stock in every shop.
on: {schedule: {cron: "0 */4 * * *"}}
params:
  shops: {type: list, default: [north, south, web]}

steps:
  count:
    for_each: ${{ params.shops }}
    workflow: {name: stock-of-shop, params: {shop: "${{ item }}"}}
  publish:
    needs: [count]
    run: echo 'the stock is up to date'
---
workflow: stock-of-shop
description: Counts the stock in one shop.
params:
  shop: {type: string}

steps:
  scan:
    env: {SHOP: "${{ params.shop }}"}
    run: for shelf in 1 2 3; do echo "$SHOP, shelf $shelf"; sleep 1; done
