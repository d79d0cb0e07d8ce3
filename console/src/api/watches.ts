/**
 * Multiplexes all watches of a tab over one request, because browsers limit the number of WebSockets.
 * When the set of watches changes, the request is replaced, and every watch resumes from its resourceVersion.
 */
import type { WatchEvent } from "../core/collection";
import { Failure } from "../core/failure";
import { withQuery } from "../core/resource";
import { streamLines } from "./stream";

/** The limit of the server. */
const MAX_WATCHES = 32;
/** Far above the largest object that the store accepts. */
const MAX_LINE_LENGTH = 32 << 20;
/** The server sends a keep-alive every five seconds. */
const SILENCE_TIMEOUT_MS = 20_000;
/** A watch opens at once, unless a failover is under way or there is no quorum. */
const STALL_TIMEOUT_MS = 4000;
/** Lets the watches of a new view share one request. */
const CONNECT_DELAY_MS = 20;

export interface Watch {
  /** Called for each request, so that it can name the latest resourceVersion. */
  path: () => string;
  accept: string;
  onOpen: () => void;
  /** The watch is slow to open. It goes on waiting. */
  onStall: () => void;
  onEvent: (event: WatchEvent) => void;
}

interface Entry extends Watch {
  /** Set from the first request until the watch opens. */
  stallTimer?: number;
  end: (failure?: Failure) => void;
}

interface Message {
  id: string;
  open?: boolean;
  event?: WatchEvent;
  end?: { code: number; message?: string };
}

const entries = new Map<string, Entry>();
let nextId = 0;
let connection: AbortController | undefined;
let connectTimer: number | undefined;

/** Resolves when the watch ends normally or the signal aborts, and rejects when it fails. */
export function watch(options: Watch, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve();
  if (entries.size >= MAX_WATCHES) return Promise.reject(new Failure(429, "This page has too many watches."));
  return new Promise((resolve, reject) => {
    const id = String(nextId++);
    const end = (failure?: Failure) => {
      clearTimeout(entries.get(id)?.stallTimer);
      entries.delete(id);
      signal.removeEventListener("abort", cancel);
      if (failure) reject(failure);
      else resolve();
    };
    const cancel = () => {
      end();
      reconnect();
    };
    signal.addEventListener("abort", cancel);
    entries.set(id, { ...options, end });
    reconnect();
  });
}

function reconnect(): void {
  connectTimer ??= window.setTimeout(() => {
    connectTimer = undefined;
    connection?.abort();
    // Hidden tabs leave the connections to the visible ones.
    if (entries.size === 0 || document.hidden) return;
    connection = new AbortController();
    void serve(connection.signal);
  }, CONNECT_DELAY_MS);
}

document.addEventListener("visibilitychange", reconnect);

async function serve(replaced: AbortSignal): Promise<void> {
  const watches = [...entries].map(([id, { path, accept }]) => ({ id, path: path(), accept }));
  const url = withQuery("/console/watch", { watches: JSON.stringify(watches) });
  for (const entry of entries.values()) entry.stallTimer ??= window.setTimeout(entry.onStall, STALL_TIMEOUT_MS);
  const own = new AbortController();
  const signal = AbortSignal.any([replaced, own.signal]);
  const startSilenceTimer = () => setTimeout(() => own.abort(), SILENCE_TIMEOUT_MS);
  let silence = startSilenceTimer();
  let failure = new Failure(0, "The connection to trireme console was closed.");
  try {
    for await (const lines of streamLines(url, MAX_LINE_LENGTH, signal)) {
      if (replaced.aborted) break;
      clearTimeout(silence);
      silence = startSilenceTimer();
      for (const line of lines) if (line) dispatch(JSON.parse(line) as Message);
    }
  } catch (error) {
    failure = error instanceof Failure ? error : new Failure(502, "The watch stream is malformed.");
  }
  clearTimeout(silence);
  own.abort();
  if (!replaced.aborted) for (const { id } of watches) entries.get(id)?.end(failure);
}

function dispatch({ id, open, event, end }: Message): void {
  const entry = entries.get(id);
  if (open && entry) {
    clearTimeout(entry.stallTimer);
    entry.stallTimer = undefined;
    entry.onOpen();
  }
  if (event?.type === "ERROR")
    entry?.end(Failure.fromStatus((event.object as { code?: number }).code ?? 500, event.object));
  else if (event) entry?.onEvent(event);
  if (end) entry?.end(end.code === 200 ? undefined : Failure.fromStatus(end.code, end));
}
