// Sends requests to one node, and fails over to another if necessary.

import { setTimeout as sleep } from "node:timers/promises";
import type * as api from "../api.ts";
import { RelaisError, RequestError, UnreachableError } from "../errors.ts";
import { parseJson } from "../json.ts";
import { Endpoint, UntrustedCertificate, type Response } from "./endpoint.ts";
import { isLoopback, toUrl, type Settings } from "./settings.ts";

/** A node holds a request for up to 3 seconds while there is no dispatcher. */
export const RESPONSE_MS = 6000;
const PAUSE_MS = 100;
const DISCOVER_EVERY_MS = 60_000;
const TEMPORARY_STATUSES = new Set([408, 502, 503, 504]);

interface RequestOptions {
  body?: string;
  /** The request's idempotency key. */
  key?: string;
  /** How long to wait for one node's response. */
  limitMs?: number;
  /** When the caller began to wait, if the request was queued. */
  queuedAt?: number;
  signal?: AbortSignal;
}

interface TransportOptions {
  retryForMs: number;
  /** See `parseJson`. */
  keepExact?: (digits: string) => unknown;
}

export class Transport {
  readonly settings: Settings;
  /** The configured and the discovered nodes. */
  nodes: readonly string[];
  hasConnected = false;
  #current: string;
  readonly #options: TransportOptions;
  readonly #headers: Record<string, string>;
  readonly #endpoints = new Map<string, Endpoint>();
  #discoverAt = 0;
  #failingSince: number | undefined;

  constructor(settings: Settings, options: TransportOptions) {
    this.settings = settings;
    this.nodes = settings.nodes;
    this.#current = settings.nodes[0]!;
    this.#options = options;
    this.#headers = { "Content-Type": "application/json", Prefer: "return=minimal, lease=brief" };
    if (settings.token) this.#headers.Authorization = `Bearer ${settings.token}`;
  }

  /** Tries the nodes in turn until one responds, so the request must be safe to repeat. */
  async send<T>(method: string, path: string, options: RequestOptions = {}): Promise<T> {
    const queuedAt = options.queuedAt ?? performance.now();
    for (let failures = 1; ; failures++) {
      try {
        return await this.sendOnce<T>(method, path, options);
      } catch (error) {
        if (!(error instanceof UnreachableError)) throw error;
        if (failures % this.nodes.length > 0) continue;

        const waitingSince = Math.max(queuedAt, this.#failingSince ?? 0);
        if (performance.now() - waitingSince >= this.#options.retryForMs) throw error;
        await sleep(PAUSE_MS);
      }
    }
  }

  /** Tries a single node. After a failure, the next request goes to another one. */
  async sendOnce<T>(method: string, path: string, options: RequestOptions = {}): Promise<T> {
    const node = this.#current;
    let response: Response | undefined;
    try {
      response = await this.#exchange(node, method, path, options);
      return this.#read(node, response) as T;
    } catch (error) {
      options.signal?.throwIfAborted();
      if (error instanceof RequestError && error.problem) throw error;

      this.#leave(node);
      if (error instanceof RelaisError) throw error;
      if (error instanceof UntrustedCertificate && this.settings.nodes.includes(node)) {
        const advice = "run `relais login`, or pass the CA certificate as `ca`";
        throw new RelaisError(`the TLS certificate for ${node} is not trusted: ${error.message}; ${advice}`);
      }
      const { message, code } = error as NodeJS.ErrnoException;
      const advice = "check the address and that the cluster is running";
      throw new UnreachableError(`${node} is unavailable: ${message || code}; ${advice}`);
    } finally {
      if (response?.node && !TEMPORARY_STATUSES.has(response.status)) this.#noteSuccess(node, response.node);
    }
  }

  /** Adds nodes that were discovered, here or by another process. */
  addNodes(nodes: readonly string[]): void {
    this.nodes = [...new Set([...this.settings.nodes, ...nodes])];
  }

  #exchange(node: string, method: string, path: string, options: RequestOptions): Promise<Response> {
    const { body, key, limitMs = RESPONSE_MS, signal } = options;
    const headers = key ? { ...this.#headers, "Idempotency-Key": key } : this.#headers;
    const endpoint = this.#endpoints.getOrInsertComputed(node, () => new Endpoint(node, this.settings.ca));
    return endpoint.exchange({ method, path, headers, body, limitMs, signal });
  }

  /** Throws a plain Error if another node may succeed. */
  #read(node: string, { status, node: responder, isJson, text }: Response): unknown {
    const body = responder && isJson && text ? parseJson(text, this.#options.keepExact) : text;
    const problem = typeof body === "string" ? undefined : (body as api.Problem);

    if (TEMPORARY_STATUSES.has(status)) throw new Error(problem?.detail ?? `a proxy returned HTTP ${status}`);
    if (status >= 300) throw new RequestError(status, problem ?? `${node} returned HTTP ${status}; check the address`);
    if (!responder) throw new RelaisError(`${node} is not a Relais node; check the address`);
    return body;
  }

  #leave(node: string): void {
    this.#failingSince ??= performance.now();
    if (this.#current === node) this.#current = this.nodes[(this.nodes.indexOf(node) + 1) % this.nodes.length]!;
  }

  #noteSuccess(node: string, name: string): void {
    this.hasConnected = true;
    this.#failingSince = undefined;
    if (performance.now() < this.#discoverAt) return;

    this.#discoverAt = performance.now() + DISCOVER_EVERY_MS;
    // Discovery is optional. If it fails, the known nodes stay in use.
    this.#discover(node, name).catch(() => undefined);
  }

  async #discover(node: string, name: string): Promise<void> {
    const response = await this.#exchange(node, "GET", "nodes?consistency=local", {});
    const { nodes: rows } = this.#read(node, response) as api.NodePage;

    const used = new URL(node);
    const scheme = used.protocol === "https:" ? "https" : "http";
    const urls = new Map(rows.flatMap((row) => (row[scheme] ? [[row.name, new URL(toUrl(row[scheme]))]] : [])));
    // Through a tunnel or a proxy, the nodes' loopback addresses aren't this machine's.
    const isLocalCluster = isLoopback(used.hostname) && urls.get(name)?.port === used.port;
    const isUsable = (url: URL): boolean =>
      url.protocol === used.protocol && (isLocalCluster || !isLoopback(url.hostname));
    this.addNodes([...urls.values()].filter(isUsable).map((url) => toUrl(url.href)));
  }
}
