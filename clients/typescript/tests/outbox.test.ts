import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { after, describe, test } from "node:test";
import mysql from "mysql2/promise";
import pg from "pg";
import { Relais, type Transaction } from "../src/index.ts";
import { startNode } from "../src/testing.ts";
import { password, startMariadb, startPostgres } from "./databases.ts";
import { temporaryDirectory, until } from "./helpers.ts";

const node = await startNode();
after(() => node.stop());
const set = {
  method: "PUT",
  body: JSON.stringify({ value: password }),
  headers: { "Content-Type": "application/json" },
};
assert((await fetch(`http://${node.addr}/v1/secrets/shop`, set)).ok);

const LOGIN = ["host=127.0.0.1", "user=shop", "tls=off", "--secret=password=shop"];
const TEXT = `it's "é😀" \\ ? $1`;

/** Commits one order and rolls back another, through each of `transactions`. */
async function check(name: string, settings: string[], execute: (sql: string) => unknown, transactions: Transaction[]) {
  const task = new Relais({ namespace: "staging" }).remote<string>(name);
  await assert.rejects(async () => task.submit("early", { transaction: transactions[0]! }), /outbox=relais_outbox/);

  await node.run("connections", "set", name, name, ...settings, "outbox=relais_outbox");
  await until("the table", () =>
    Promise.try(execute, "SELECT 1 FROM relais_outbox").then(
      () => true,
      () => false,
    ),
  );

  for (const transaction of transactions) {
    for (const end of ["ROLLBACK", "COMMIT"]) {
      await execute("BEGIN");
      await task.submit(`${end} ${TEXT}`, { transaction });
      await execute(end);
    }
  }

  const inputs = await until("the jobs", async () => {
    const response = await fetch(`http://${node.addr}/v1/jobs?task=${name}&namespace=staging`);
    const { jobs } = (await response.json()) as { jobs: { payload: { args: string[] } }[] };
    return jobs.length >= transactions.length && jobs.map((job) => job.payload.args[0]);
  });
  assert.deepEqual(
    inputs,
    transactions.map(() => `COMMIT ${TEXT}`),
  );
}

describe("only committed calls become jobs", { concurrency: true }, () => {
  test("in PostgreSQL", async () => {
    await using server = await startPostgres();
    const pool = new pg.Pool({ host: "127.0.0.1", port: server.port, user: "shop", password, database: "postgres" });
    const client = await until("PostgreSQL", () => pool.connect().catch(() => undefined));
    await using cleanUp = new AsyncDisposableStack();
    cleanUp.defer(() => (client.release(), pool.end()));

    const insert = "INSERT INTO relais_outbox (id, job) VALUES ($1, $2)";
    const adapter: Transaction = { addToOutbox: ({ id, job }) => client.query(insert, [id, job]) };
    const settings = [...LOGIN, `port=${server.port}`, "database=postgres"];
    await check("postgres", settings, (sql) => client.query(sql), [client, adapter]);

    // @ts-expect-error: a pool would insert the row outside the transaction.
    assert.throws(() => new Relais().remote("pooled").submit(undefined, { transaction: pool }), /not a pool/);
  });

  test("in MariaDB", async () => {
    await using server = await startMariadb();
    const pool = mysql.createPool({ host: "127.0.0.1", port: server.port, user: "shop", password, database: "shop" });
    await using cleanUp = new AsyncDisposableStack();
    cleanUp.defer(() => pool.end());
    const connection = await until("MariaDB", () => pool.getConnection().catch(() => undefined));

    await check("mysql", [...LOGIN, `port=${server.port}`, "database=shop"], (sql) => connection.query(sql), [
      connection,
    ]);
    assert.throws(() => new Relais().remote("pooled").submit(undefined, { transaction: pool as never }), /not a pool/);
  });

  test("in SQLite, where errors are thrown before the commit", async () => {
    using directory = temporaryDirectory();
    const path = join(directory.path, "shop.db");
    using database = new DatabaseSync(path, { timeout: 60_000 });
    database.exec("CREATE TABLE orders (id)");

    await check("sqlite", [`path=${path}`], (sql) => database.exec(sql), [database]);
    assert.throws(() => new Relais().remote<number>("sqlite").submit(NaN, { transaction: database }), /NaN/);
  });
});
