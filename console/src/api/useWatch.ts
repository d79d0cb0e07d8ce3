/** Shares informers between components. */
import { useMemo, useSyncExternalStore } from "react";
import type { Snapshot } from "../core/collection";
import type { KubeObject } from "../core/object";
import { Informer, LOADING, type Query } from "./informer";

/** Idle informers keep their rows, so that going back to a list or a search is instant. */
const MAX_IDLE = 20;

/** In order of last use. */
const informers = new Map<string, Informer>();

function informerFor(key: string): Informer {
  const informer = informers.get(key) ?? new Informer(JSON.parse(key) as Query);
  informers.delete(key);
  informers.set(key, informer);
  const idle = [...informers].filter(([, other]) => other.isIdle);
  for (const [oldest] of idle.slice(0, -MAX_IDLE)) informers.delete(oldest);
  return informer;
}

function keyOf({ resource: { apiVersion, plural }, ...rest }: Query): string {
  return JSON.stringify({ resource: { apiVersion, plural }, ...rest });
}

/** Several informers as one store, whose snapshot changes only when one of theirs does. */
function combine(all: Informer[]) {
  let snapshots: Snapshot[] = [];
  return {
    subscribe: (listener: () => void) => {
      const stops = all.map((informer) => informer.subscribe(listener));
      return () => stops.forEach((stop) => stop());
    },
    read: () => {
      if (all.some(({ snapshot }, index) => snapshot !== snapshots[index]))
        snapshots = all.map(({ snapshot }) => snapshot);
      return snapshots;
    },
  };
}

/** The live results of the queries, in their order. */
export function useWatches(queries: Query[]): Snapshot[] {
  const keys = queries.map(keyOf).join("\n");
  const { subscribe, read } = useMemo(() => combine(keys.split("\n").filter(Boolean).map(informerFor)), [keys]);
  return useSyncExternalStore(subscribe, read);
}

/** The live result of a query. Without a query it stays in the loading state. */
export function useWatch<T extends KubeObject = KubeObject>(query: Query | undefined): Snapshot<T> {
  return (useWatches(query ? [query] : [])[0] ?? LOADING) as Snapshot<T>;
}

export function useObjects<T>({ rows }: Snapshot<T>): T[] {
  return useMemo(() => rows.map(({ object }) => object), [rows]);
}
