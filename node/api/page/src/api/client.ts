// Requests to the API of the node that served this page. They carry the token, and each response that is not a success
// becomes a `RequestError` with the API's message.

import { signal } from "@preact/signals";
import { write } from "../json";
import type { Problem } from "./types";

/** The base URL of the page and of the API. It is read once, because the address changes later. */
export const ROOT = new URL(document.baseURI);

const TOKEN_KEY = "relais.token";
const LOGIN_KEY = "relais.person";
const CARRIED = "relais.token ";

/** An API token is stored only for this tab. The login of a person ends by itself, so all tabs share it. */
export const token = signal<string | null>(
  sessionStorage.getItem(TOKEN_KEY) ?? carriedToken() ?? localStorage.getItem(LOGIN_KEY),
);

function isLogin(): boolean {
  return token.peek() === localStorage.getItem(LOGIN_KEY);
}

/** Follows a person who signs in or out in another tab. */
export function followOtherTabs(): void {
  addEventListener("storage", ({ key, oldValue, newValue }) => {
    if (key !== LOGIN_KEY || sessionStorage.getItem(TOKEN_KEY) !== null) return;
    // The next person at this browser must not see the data that the page holds.
    if (oldValue !== null) location.reload();
    else applyToken(newValue);
  });
}

/** Gives the token to the page at another node, just before this tab goes there. A browser keeps storage apart by
 * origin, but the name of the tab stays. Unlike a part of the address, it is in no history and no log. An encrypted page
 * gives no token to an unencrypted one. */
export function carryToken(href: string): void {
  const there = new URL(href);
  if (token.peek() === null || (location.protocol === "https:" && there.protocol !== "https:")) return;
  window.name = CARRIED + JSON.stringify({ origin: there.origin, token: token.peek() });
}

/** Takes the token from the name of the tab, if it is meant for this node, and removes it there at once. */
function carriedToken(): string | null {
  const name = globalThis.window?.name ?? "";
  if (!name.startsWith(CARRIED)) return null;
  window.name = "";
  try {
    const carried = JSON.parse(name.slice(CARRIED.length)) as { origin: string; token: string };
    if (carried.origin !== location.origin) return null;
    // Any page can set the name of a tab, so a carried login stays in this tab.
    sessionStorage.setItem(TOKEN_KEY, carried.token);
    return carried.token;
  } catch {
    return null;
  }
}
/** The text of the dialog for a token; `null` while it is closed. */
export const tokenPrompt = signal<string | null>(null);
/** The node that answered last. */
export const servedBy = signal<string | null>(null);
/** How far the node's clock is ahead of this machine's, in ms. */
export const clockOffsetMs = signal(0);

/** The dialog does not open again after the user has closed it. */
let isDismissed = false;

export function dismissToken(): void {
  isDismissed = true;
  tokenPrompt.value = null;
}

/** Takes an API token. With `null`, forgets the token or the login in use. */
export function setToken(text: string | null): void {
  if (text === null && isLogin()) localStorage.removeItem(LOGIN_KEY);
  if (text === null) sessionStorage.removeItem(TOKEN_KEY);
  else sessionStorage.setItem(TOKEN_KEY, text);
  applyToken(text);
}

export function setLogin(text: string): void {
  sessionStorage.removeItem(TOKEN_KEY);
  localStorage.setItem(LOGIN_KEY, text);
  applyToken(text);
}

function applyToken(text: string | null): void {
  isDismissed = false;
  token.value = text;
  tokenPrompt.value = null;
}

/** The node's time, in ms. */
export function now(): number {
  return Date.now() + clockOffsetMs.peek();
}

/** A request that failed. `problem` is missing when no node answered. */
export class RequestError extends Error {
  constructor(
    message: string,
    readonly status: number,
    readonly problem: Problem | null,
  ) {
    super(message);
  }

  /** Whether there was no response: the node is down or unreachable. */
  get silent(): boolean {
    return this.status === 0;
  }
}

export interface RequestOptions {
  method?: string;
  body?: unknown;
  signal?: AbortSignal;
  headers?: Record<string, string>;
  /** The time limit, in ms. */
  limit?: number;
}

export function url(path: string): string {
  return new URL(path, ROOT).href;
}

/** The requests without a time limit that are waiting for a response. */
const unlimited = new Set<AbortController>();

/** Fails those requests, so that a form doesn't wait forever for a node that hangs. */
export function abandonRequests(): void {
  for (const request of unlimited) request.abort();
}

/** Sends a request. Returns a successful response whose body is not read yet. */
export async function send(path: string, options: RequestOptions = {}): Promise<Response> {
  const headers: Record<string, string> = { ...options.headers };
  const sent = token.peek();
  if (sent !== null) headers["Authorization"] = `Bearer ${sent}`;
  if (options.body !== undefined) headers["Content-Type"] = "application/json";
  const own = new AbortController();
  if (options.limit === undefined) unlimited.add(own);
  const limit = options.limit === undefined ? own.signal : AbortSignal.timeout(options.limit);
  let response: Response;
  try {
    response = await fetch(url(path), {
      method: options.method ?? "GET",
      headers,
      body: options.body === undefined ? undefined : write(options.body),
      signal: options.signal === undefined ? limit : AbortSignal.any([options.signal, limit]),
      cache: "no-store",
    });
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new RequestError("the node isn't responding", 0, null);
  } finally {
    unlimited.delete(own);
  }
  readNodeHeaders(response);
  if (response.ok) return response;
  const failure = await failed(response);
  if (failure.status !== 401) throw failure;
  // A refusal judges only the token that was sent. The user may have entered another one since.
  if (token.peek() === sent) promptForToken(failure.message);
  else if (token.peek() !== null) return send(path, options);
  throw failure;
}

function promptForToken(refusal: string): void {
  const said = token.peek() === null ? (tokenPrompt.peek() ?? "This cluster requires you to sign in.") : refusal;
  // A wrong token is not sent again and again: each time would count as a guess.
  if (token.peek() !== null) setToken(null);
  if (!isDismissed) tokenPrompt.value = said;
}

/** The text of the response, for users' JSON that must not change. */
export async function requestText(path: string, options: RequestOptions = {}): Promise<string> {
  return (await send(path, options)).text();
}

export async function requestJson<T>(path: string, options: RequestOptions = {}): Promise<T> {
  const response = await send(path, options);
  if (response.status === 204) return undefined as T;
  return (await response.json()) as T;
}

function readNodeHeaders(response: Response): void {
  const node = response.headers.get("Relais-Node");
  if (node !== null) servedBy.value = node;
  const date = Date.parse(response.headers.get("Date") ?? "");
  // The header has only whole seconds, so a small offset is ignored.
  if (!Number.isNaN(date)) {
    const off = date - Date.now();
    clockOffsetMs.value = Math.abs(off) > 2_500 ? off : 0;
  }
}

async function failed(response: Response): Promise<RequestError> {
  let problem: Problem | null = null;
  try {
    problem = (await response.json()) as Problem;
  } catch {
    // The error may come from a proxy, which sends no problem document.
  }
  const ofFields = problem?.errors?.map(fieldErrorText).join("; ");
  const message = (ofFields || problem?.detail) ?? `the node responded with ${response.status} ${response.statusText}`;
  return new RequestError(message, response.status, problem);
}

/** Names the field in words instead of as a JSON pointer. */
export function fieldErrorText({ pointer, detail }: { pointer: string; detail: string }): string {
  const field = pointer.split("/").filter(Boolean).join(" › ").replaceAll("~1", "/").replaceAll("~0", "~");
  return field === "" ? detail : `${field}: ${detail}`;
}

/** The message for any thrown value. */
export function errorText(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
