/** Shares informers between components. */
import { useMemo, useSyncExternalStore } from "react";
import type { KubeObject } from "../core/object";
import { Informer, LOADING, type Query, type Snapshot } from "./informer";

/** Idle informers keep their rows, so that going back to a list is instant. */
const MAX_IDLE = 12;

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

const subscribeToNothing = () => () => undefined;

/** The live result of a query. Without a query it stays in the loading state. */
export function useWatch<T extends KubeObject = KubeObject>(query: Query | undefined): Snapshot<T> {
  const resource = query && { apiVersion: query.resource.apiVersion, plural: query.resource.plural };
  const key = query && JSON.stringify({ ...query, resource });
  const informer = useMemo(() => (key ? informerFor(key) : undefined), [key]);
  return useSyncExternalStore(
    informer?.subscribe ?? subscribeToNothing,
    () => informer?.snapshot ?? LOADING,
  ) as Snapshot<T>;
}

export function useObjects<T>({ rows }: Snapshot<T>): T[] {
  return useMemo(() => rows.map(({ object }) => object), [rows]);
}
