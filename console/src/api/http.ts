/** Requests to `trireme console`. Paths below /k8s reach the cluster. Every error is a Failure. */
import type { Patch } from "../core/edit";
import { Failure } from "../core/failure";
import { token } from "./browser";

const REQUEST_TIMEOUT_MS = 30_000;
/** For a consistent read that can fall back on a master's cache. Longer than an election. */
export const CONSISTENT_TIMEOUT_MS = 3000;

export interface Options {
  method?: string;
  /** A string is sent as it is, anything else as JSON. */
  body?: unknown;
  accept?: string;
  contentType?: string;
  signal?: AbortSignal;
  timeoutMs?: number;
}

function unreachable(error: unknown): Failure {
  if (error instanceof Failure) return error;
  const isLate = error instanceof DOMException && error.name === "TimeoutError";
  return new Failure(0, isLate ? "The request timed out." : "Cannot reach trireme console. Is it still running?");
}

export function parseBody(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text.trim().slice(0, 1000);
  }
}

/** JavaScript has rounded such a number, so sending it would corrupt the field. */
function rejectRounded(key: string, value: unknown): unknown {
  if (!Number.isInteger(value) || Number.isSafeInteger(value)) return value;
  throw new Failure(400, `The number in "${key}" is too large for the console. Use kubectl for this change.`);
}

async function send(url: string, { method, body, accept, contentType, signal }: Options): Promise<Response> {
  const headers = new Headers({ "X-Console-Token": token(), Accept: accept ?? "application/json" });
  if (body !== undefined) headers.set("Content-Type", contentType ?? "application/json");
  const response = await fetch(url, {
    method: method ?? (body === undefined ? "GET" : "POST"),
    body: body === undefined || typeof body === "string" ? body : JSON.stringify(body, rejectRounded),
    cache: "no-store",
    headers,
    signal,
  });
  if (!response.ok) throw Failure.fromStatus(response.status, parseBody(await response.text()));
  return response;
}

export async function request<T>(url: string, options: Options = {}): Promise<T> {
  const deadline = AbortSignal.timeout(options.timeoutMs ?? REQUEST_TIMEOUT_MS);
  const signal = options.signal ? AbortSignal.any([options.signal, deadline]) : deadline;
  try {
    const response = await send(url, { ...options, signal });
    return (await response.json()) as T;
  } catch (error) {
    throw error instanceof SyntaxError ? new Failure(502, "The response is not JSON.") : unreachable(error);
  }
}

export function kube<T>(path: string, options?: Options): Promise<T> {
  return request<T>(`/k8s${path}`, options);
}

/** `undefined` if the object does not exist. Any other failure is thrown. */
export async function getIfFound<T>(path: string, signal?: AbortSignal): Promise<T | undefined> {
  try {
    return await kube<T>(path, { signal });
  } catch (error) {
    if (Failure.from(error).code === 404) return undefined;
    throw error;
  }
}

export function patch<T>(path: string, { type, body }: Patch): Promise<T> {
  const contentType = type === "json" ? "application/json-patch+json" : `application/${type}-patch+json`;
  return kube<T>(path, { method: "PATCH", contentType, body });
}

/** Resolves after the delay, or at once when the signal aborts. */
export function sleep(milliseconds: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, signal.aborted ? 0 : milliseconds);
    signal.addEventListener("abort", wake);
  });
}

/** A function, because TypeScript assumes that `signal.aborted` cannot change across an `await`. */
export const isAborted = (signal: AbortSignal): boolean => signal.aborted;
