/** Follows the log of a container across failovers and restarts. */
import { useEffect, useState } from "react";
import { Failure } from "../core/failure";
import { LogBuffer, MAX_LINE_LENGTH, type LogLine } from "../core/log";
import { apiPath, PODS, withQuery } from "../core/resource";
import { backoff } from "../core/time";
import { isAborted, sleep } from "./http";
import { streamLines } from "./stream";

const TAIL_LINES = 2000;
const PUBLISH_INTERVAL_MS = 100;

export interface LogSource {
  namespace: string;
  pod: string;
  container: string;
  /** Reads the log of the container's previous instance, which has an end. */
  previous: boolean;
}

export interface Log {
  lines: LogLine[];
  state: "connecting" | "following" | "ended";
  failure?: Failure;
}

const CONNECTING: Log = { lines: [], state: "connecting" };

async function follow(
  source: LogSource,
  buffer: LogBuffer,
  publish: (log: Log) => void,
  signal: AbortSignal,
): Promise<void> {
  const { namespace, pod, container, previous } = source;

  for (let attempts = 1; !signal.aborted; attempts++) {
    const sinceTime = buffer.resume();
    const range = sinceTime ? { sinceTime } : { tailLines: TAIL_LINES };
    const path = withQuery(`${apiPath(PODS, namespace, pod)}/log`, {
      container,
      previous,
      follow: !previous,
      timestamps: true,
      ...range,
    });
    try {
      for await (const lines of streamLines(withQuery("/console/stream", { path }), MAX_LINE_LENGTH, signal)) {
        const before = buffer.lines;
        buffer.append(lines);
        if (buffer.lines !== before) attempts = 1;
        publish({ lines: buffer.lines, state: "following" });
      }
      publish({ lines: buffer.lines, state: "ended" });
      if (previous) return;
    } catch (error) {
      if (isAborted(signal)) return;
      publish({ lines: buffer.lines, state: "connecting", failure: Failure.from(error) });
    }
    await sleep(backoff(attempts), signal);
  }
}

/** Give the calling component a `key` that changes with the source. */
export function useLog({ namespace, pod, container, previous }: LogSource): Log {
  const [log, setLog] = useState(CONNECTING);
  useEffect(() => {
    const buffer = new LogBuffer();
    let running = new AbortController();
    let latest = CONNECTING;
    const timer = setInterval(() => setLog(latest), PUBLISH_INTERVAL_MS);
    // Hidden tabs leave the connections to the visible ones.
    const restart = () => {
      running.abort();
      running = new AbortController();
      if (!document.hidden)
        void follow({ namespace, pod, container, previous }, buffer, (next) => (latest = next), running.signal);
    };
    restart();
    document.addEventListener("visibilitychange", restart);
    return () => {
      document.removeEventListener("visibilitychange", restart);
      running.abort();
      clearInterval(timer);
    };
  }, [namespace, pod, container, previous]);
  return log;
}
