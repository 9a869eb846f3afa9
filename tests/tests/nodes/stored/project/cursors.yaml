# The task `gate` holds a run after its rows are staged and before they are merged.
workflow: orders
defaults: {queue: flows}
params:
  shop: {type: string}
steps:
  clear:
    sql: {connection: shop, query: delete from stage}
  pull:
    needs: [clear]
    copy:
      from: {connection: shop, table: orders, since: {column: id}}
      to: {connection: shop, table: stage}
      cursor: {name: "orders-${{ params.shop }}", commit: run}
  gate:
    needs: [pull]
    task: {name: gate, args: ["${{ params.shop }}"]}
  merge:
    needs: [gate]
    sql:
      connection: shop
      query: insert into merged select :shop, id from stage; select id from merged where shop = :shop order by id
      params: {shop: "${{ params.shop }}"}
---
workflow: archive
defaults: {queue: flows}
steps:
  rows:
    copy:
      from: {connection: shop, table: orders, since: {column: id, lookback: 1}}
      to: {connection: shop, table: archived, upsert: [id]}
      cursor: {name: archived-rows}
  files:
    copy:
      from: {connection: disk, path: receipts/, modified: {since: last_success}}
      to: {connection: disk, path: archived/}
      cursor: {name: archived-files}
---
# Nothing connects to these two.
connection: erp
type: mssql
host: 127.0.0.1
database: erp
user: etl
password: {secret: signing}
---
connection: warehouse
type: postgres
host: 127.0.0.1
database: warehouse
user: etl
time_zone: Europe/Paris
