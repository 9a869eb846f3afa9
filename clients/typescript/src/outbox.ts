// Writes a job to the outbox table through the application's own database client.

import { RelaisError } from "./errors.ts";

export interface OutboxRow {
  /** The job's idempotency key. */
  id: string;
  /** The job as JSON text. */
  job: string;
}

// Each driver is recognized by a member that its pool lacks. A pool would insert the row outside the transaction.
interface PgClient {
  escapeIdentifier(name: string): string;
  query(text: string, values: string[]): Promise<unknown>;
}

interface MysqlConnection {
  beginTransaction: unknown;
  execute(sql: string, values: string[]): unknown;
  /** Only the callback interface has this. */
  promise?(): MysqlConnection;
}

interface SqliteDatabase {
  exec: unknown;
  prepare(sql: string): { run(...values: string[]): unknown };
}

interface CustomWriter {
  addToOutbox(row: OutboxRow): PromiseLike<unknown>;
}

/** A `pg` client, a `mysql2` connection, a `node:sqlite` database, or an adapter for any other library. */
export type Transaction = PgClient | MysqlConnection | SqliteDatabase | CustomWriter;

export interface OutboxWriter {
  /** A synchronous driver commits without waiting for promises, so the row must be written before `submit` returns. */
  isSynchronous: boolean;
  insert(row: OutboxRow): Promise<void>;
}

export function outboxWriter(transaction: Transaction, table: string): OutboxWriter {
  if (!/^\w+(\.\w+)?$/.test(table))
    throw new TypeError("outboxTable must be a name such as relais_outbox or app.outbox");

  const statement = (quote: string, values: string): string =>
    `INSERT INTO ${table.replaceAll(/\w+/g, `${quote}$&${quote}`)} (id, job) VALUES (${values})`;
  const writer = (isSynchronous: boolean, write: (row: OutboxRow) => unknown): OutboxWriter => ({
    isSynchronous,
    insert: (row) => insert(write, row, table),
  });

  const client: Transaction = Object(transaction);
  if ("addToOutbox" in client) return writer(false, (row) => client.addToOutbox(row));
  if ("escapeIdentifier" in client) {
    return writer(false, ({ id, job }) => client.query(statement('"', "$1, $2"), [id, job]));
  }
  if ("beginTransaction" in client && "execute" in client) {
    return writer(false, ({ id, job }) => (client.promise?.() ?? client).execute(statement("`", "?, ?"), [id, job]));
  }
  if ("prepare" in client && "exec" in client) {
    return writer(true, ({ id, job }) => client.prepare(statement('"', "?, ?")).run(id, job));
  }
  throw new TypeError(
    "transaction must be a pg client, a mysql2 connection or a SQLite database, not a pool; " +
      "for other libraries, pass { addToOutbox: (row) => … }",
  );
}

/** Not an async function, so that a synchronous driver's error rolls back the surrounding transaction. */
function insert(write: (row: OutboxRow) => unknown, row: OutboxRow, table: string): Promise<void> {
  if (!/^[\w.:/-]{1,200}$/.test(row.id)) {
    throw new TypeError("in an outbox, key must be 1 to 200 characters from A-Z a-z 0-9 . _ : / -");
  }
  const explain = (cause: unknown): never => {
    if (!/no such table|relation .* does not exist|Table .* doesn't exist/.test(String(cause))) throw cause;
    const advice = `Relais creates it once a connection to this database has outbox=${table}`;
    throw new RelaisError(`the outbox table ${table} doesn't exist; ${advice}`, { cause });
  };

  try {
    return Promise.resolve(write(row)).then(() => undefined, explain);
  } catch (error) {
    return explain(error);
  }
}
