workflow: orders
description: Adds up each shop's orders and stores the totals.
on: {schedule: {cron: "30 2 * * *"}}

steps:
  fetch_north: {command: [sh, fetch.sh, north], files: [fetch.sh], keep: [north.csv]}
  fetch_south: {command: [sh, fetch.sh, south], files: [fetch.sh], keep: [south.csv]}
  fetch_web: {command: [sh, fetch.sh, web], files: [fetch.sh], keep: [web.csv]}

  total:
    needs: [fetch_north, fetch_south, fetch_web]
    command: [sh, total.sh, north.csv, south.csv, web.csv]
    files: [total.sh]
    keep: [chart.svg]

  store:
    needs: [total]
    retry: {max_attempts: 3}
    sql:
      connection: warehouse
      query: |
        create table if not exists sales (day text primary key, orders integer, revenue integer);
        insert or replace into sales values (:day, :orders, :revenue);
        select * from sales order by day desc limit 7
      params:
        day: ${{ run.date }}
        orders: ${{ steps.total.result.orders }}
        revenue: ${{ steps.total.result.revenue }}
