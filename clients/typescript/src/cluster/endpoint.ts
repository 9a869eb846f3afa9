// HTTP connections to one node.

import http from "node:http";
import https from "node:https";
import type { TLSSocket } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { isLoopback } from "./settings.ts";

/** A node closes a connection that is idle for 75 seconds. */
const IDLE_MS = 50_000;
const CONNECT_MS = 2000;

export interface Exchange {
  method: string;
  path: string;
  headers: Record<string, string>;
  body: string | undefined;
  limitMs: number;
  signal: AbortSignal | undefined;
}

export interface Response {
  status: number;
  /** The responding node's name. It is missing if a proxy or another server responded. */
  node: string | undefined;
  isJson: boolean;
  text: string;
}

export class UntrustedCertificate extends Error {}

export class Endpoint {
  readonly #client: typeof http | typeof https;
  readonly #target: http.RequestOptions;
  readonly #prefix: string;

  constructor(address: string, ca: string | undefined) {
    const url = new URL(address);
    const { hostname, port } = urlToHttpOptions(url);
    const proxyEnv = isLoopback(url.hostname) ? undefined : process.env;

    this.#client = url.protocol === "https:" ? https : http;
    this.#target = {
      hostname,
      port,
      agent: new this.#client.Agent({ keepAlive: true, timeout: IDLE_MS, ca, proxyEnv }),
    };
    this.#prefix = `${url.pathname.replace(/\/$/, "")}/v1/`;
  }

  exchange({ method, path, headers, body, limitMs, signal }: Exchange): Promise<Response> {
    const { promise, resolve, reject } = Promise.withResolvers<Response>();
    const request = this.#client.request({ ...this.#target, method, path: this.#prefix + path, headers, signal });

    const timers = [setTimeout(() => request.destroy(new Error("no response")), limitMs)];
    if (!request.reusedSocket) {
      // A machine that has lost power doesn't refuse connections, so don't wait as long as for a response.
      const giveUp = (): unknown => request.socket?.connecting && request.destroy(new Error("no connection"));
      timers.push(setTimeout(giveUp, CONNECT_MS));
    }
    request.on("close", () => timers.forEach(clearTimeout));

    request.on("error", (error) => {
      const isUntrusted = Boolean((request.socket as TLSSocket | null)?.authorizationError);
      reject(isUntrusted ? new UntrustedCertificate(error.message) : error);
    });
    request.on("response", (response) => {
      const chunks: Buffer[] = [];
      response.on("data", (chunk: Buffer) => chunks.push(chunk));
      response.on("error", reject);
      response.on("end", () => {
        const node = response.headers["relais-node"] as string | undefined;
        const isJson = response.headers["content-type"]?.includes("json") ?? false;
        resolve({ status: response.statusCode!, node, isJson, text: Buffer.concat(chunks).toString() });
      });
    });
    request.end(body);
    return promise;
  }
}
