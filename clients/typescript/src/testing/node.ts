// Starts a real node and workers for a test.

import { execFile, fork, spawn, type ChildProcess } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempDisposable } from "node:fs/promises";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { extname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { TEST_ADDR } from "../cluster/settings.ts";
import { testing } from "../connection.ts";
import { RelaisError } from "../errors.ts";

const CLI = join(import.meta.dirname, `../cli${extname(import.meta.filename)}`);
const START_LIMIT_MS = 60_000;

export interface TestNode extends AsyncDisposable {
  /** The address of the node's HTTP API. */
  readonly addr: string;
  readonly dataDir: string;
  /** Runs `relais-jobs worker` until the node stops. Resolves once the worker is ready. */
  startWorker(file: string | URL, ...flags: string[]): Promise<ChildProcess>;
  /** Runs a `relais` command and returns its output. Rejects if the command fails. */
  run(...args: string[]): Promise<string>;
  /** Stops the workers and the node, and deletes the node's data. `await using` calls this for you. */
  stop(): Promise<void>;
}

/** Starts an empty node. Until it stops, all clients in this process and its children use it, whatever their options. */
export async function startNode(): Promise<TestNode> {
  if (testing.node) throw new RelaisError("a test node is already running in this process; stop it first");

  await using starting = new AsyncDisposableStack();
  const program = process.env.RELAIS_BIN || "relais";
  const directory = starting.use(await mkdtempDisposable(join(tmpdir(), "relais-")));
  const addr = `127.0.0.1:${await freeTcpPort()}`;

  const listen = `127.0.0.1:${await freeUdpPort()}`;
  const flags = [
    "--exit-with-stdin",
    "--name",
    "test",
    "--data-dir",
    directory.path,
    "--http",
    addr,
    "--listen",
    listen,
  ];
  // A setting such as RELAIS_JOIN would make this a node of a real cluster.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("RELAIS_")));
  const node = starting.adopt(spawn(program, ["start", ...flags], { env, stdio: ["pipe", "ignore", "pipe"] }), kill);
  await waitUntilOnline(node, program, addr);

  starting.use(
    setVariables({ RELAIS_ADDR: addr, [TEST_ADDR]: addr, RELAIS_TOKEN: undefined, RELAIS_CONTEXT: undefined }),
  );
  testing.node = {};
  starting.defer(() => (testing.node = undefined));

  const resources = starting.move();
  const stop = (): Promise<void> => resources.disposeAsync();
  return {
    addr,
    dataDir: directory.path,
    startWorker: (file, ...flags) => startWorker(resources, file, flags),
    run: async (...args) => (await promisify(execFile)(program, args)).stdout,
    stop,
    [Symbol.asyncDispose]: stop,
  };
}

async function startWorker(
  resources: AsyncDisposableStack,
  file: string | URL,
  flags: string[],
): Promise<ChildProcess> {
  const path = file instanceof URL ? fileURLToPath(file) : file;
  // The test runner's own flags don't apply to a worker.
  const worker = resources.adopt(fork(CLI, ["worker", path, ...flags], { execArgv: [] }), kill);

  const isReady = await Promise.race([
    once(worker, "message").then(() => true),
    once(worker, "exit").then(() => false),
  ]);
  if (!isReady) throw new RelaisError(`the worker for ${path} failed to start; see its output above`);
  return worker;
}

async function waitUntilOnline(node: ChildProcess, program: string, addr: string): Promise<void> {
  await once(node, "spawn").catch((cause) => {
    throw new RelaisError(`can't run ${program}; install Relais, or set RELAIS_BIN to its path`, { cause });
  });
  let log = "";
  node.stderr!.setEncoding("utf8").on("data", (text: string) => (log = (log + text).slice(-4000)));

  const deadline = performance.now() + START_LIMIT_MS;
  while (node.exitCode === null && performance.now() < deadline) {
    const response = await fetch(`http://${addr}/v1/cluster`).catch(() => undefined);
    const cluster = (await response?.json()) as { nodes?: { online: number } } | undefined;
    if (cluster?.nodes?.online === 1) return;
    await sleep(20);
  }
  throw new RelaisError(`the test node failed to start:\n${log}`);
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.pid && child.kill("SIGKILL")) await once(child, "exit");
}

function setVariables(variables: Record<string, string | undefined>): Disposable {
  const assign = (name: string, value: string | undefined): void => {
    if (value === undefined) delete process.env[name];
    else process.env[name] = value;
  };
  const before = { ...process.env };
  for (const [name, value] of Object.entries(variables)) assign(name, value);
  return { [Symbol.dispose]: () => Object.keys(variables).forEach((name) => assign(name, before[name])) };
}

async function freeTcpPort(): Promise<number> {
  await using server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

async function freeUdpPort(): Promise<number> {
  await using socket = createSocket("udp4").bind(0, "127.0.0.1");
  await once(socket, "listening");
  return socket.address().port;
}
