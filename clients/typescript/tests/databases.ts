// Starts PostgreSQL and MariaDB on loopback. worker/copy/tests/install-servers installs both.

import { execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { chownSync, writeFileSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { join } from "node:path";
import { promisify } from "node:util";
import { temporaryDirectory } from "./helpers.ts";

const NOBODY = 65534;

export const password = randomUUID();

type Command = [string, ...string[]];

async function start(files: Record<string, string>, setUp: Command, serve: (port: number, path: string) => Command) {
  const directory = temporaryDirectory();
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory.path, name), text);

  // Neither server runs as root.
  const user = process.getuid!() === 0 ? { uid: NOBODY, gid: NOBODY } : undefined;
  if (user) chownSync(directory.path, NOBODY, NOBODY);
  const options = { cwd: directory.path, ...user };
  await promisify(execFile)(setUp[0], setUp.slice(1), options);

  const probe = createServer().listen(0, "127.0.0.1");
  await once(probe, "listening");
  const { port } = probe.address() as AddressInfo;
  await probe[Symbol.asyncDispose]();

  const [program, ...args] = serve(port, directory.path);
  const server = spawn(program, args, { ...options, stdio: "ignore" });
  return {
    port,
    async [Symbol.asyncDispose]() {
      if (server.kill("SIGQUIT")) await once(server, "exit");
      directory.remove();
    },
  };
}

async function locate(program: string) {
  return (await promisify(execFile)("sh", ["-c", 'realpath "$(command -v "$0")"', program])).stdout.trim();
}

export async function startPostgres() {
  const [initdb, postgres] = [await locate("initdb"), await locate("postgres")];
  const setUp: Command = [initdb, "data", "-U", "shop", "-A", "scram-sha-256", "--pwfile=password", "-E", "UTF8", "-N"];
  return start({ password }, setUp, (port) => [
    postgres,
    "-D",
    "data",
    "-F",
    "-k",
    "",
    "-h",
    "127.0.0.1",
    "-p",
    `${port}`,
  ]);
}

export async function startMariadb() {
  const mariadbd = await locate("mariadbd");
  const users = `CREATE DATABASE shop;\nGRANT ALL ON shop.* TO shop@'127.0.0.1' IDENTIFIED BY '${password}';\n`;
  const small = "--innodb-log-file-size=4M";
  const setUp: Command = ["mariadb-install-db", "--no-defaults", "--datadir=./data", "--skip-test-db", small];

  return start({ "users.sql": users }, setUp, (port, path) => {
    const paths = [`--datadir=${path}/data`, `--socket=${path}/socket`, `--init-file=${path}/users.sql`];
    return [mariadbd, "--no-defaults", ...paths, small, "--bind-address=127.0.0.1", `--port=${port}`];
  });
}
