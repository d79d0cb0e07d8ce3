import { useSyncExternalStore, type ReactNode } from "react";
import { formatAge } from "../core/time";
import { None } from "./Badge";

/** All ages share one timer. */
const listeners = new Set<() => void>();
let now = Date.now();
setInterval(() => {
  now = Date.now();
  for (const listener of listeners) listener();
}, 1000);

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** The time since `time`, kept current. */
export function Age({ time, suffix = "" }: { time: string | null | undefined; suffix?: string }): ReactNode {
  const then = Date.parse(time ?? "");
  const age = useSyncExternalStore(subscribe, () => formatAge(now - then));
  if (!time || Number.isNaN(then)) return <None />;
  return (
    <time dateTime={time} title={time}>
      {age}
      {suffix}
    </time>
  );
}
