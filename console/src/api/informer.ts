/**
 * Lists a resource, follows its watch, and publishes snapshots at a bounded rate.
 *
 * Without a quorum a master serves lists only from its cache (`resourceVersion=0`) and opens no watch. So rows are
 * marked as cached until a consistent list succeeds or their watch opens.
 */
import { Collection, type Snapshot } from "../core/collection";
import { Failure } from "../core/failure";
import { apiPath, withQuery, type ResourcePath } from "../core/resource";
import { fieldEquals } from "../core/selector";
import { backoff } from "../core/time";
import { CONSISTENT_TIMEOUT_MS, getIfFound, isAborted, kube, sleep } from "./http";
import { watch } from "./watches";

const PAGE_SIZE = 1000;
/** Bounds the memory of a tab. */
const MAX_ROWS = 100_000;
const PUBLISH_INTERVAL_MS = 200;
/** For resources that the user may list but not watch, and for errors that no retry will fix soon. */
const POLL_INTERVAL_MS = 5000;
/** A watch that lasted this long was healthy, so the backoff starts again. */
const HEALTHY_WATCH_MS = 3000;
/** A failover takes a retry or two. It is not reported as a disconnect. */
const TOLERATED_FAILURES = 2;

const CACHED = new Failure(503, "No master confirms that it is current; the store may have no quorum.", "Cached");

/** While it is set, new informers go straight to the cache. Lists that hang would use up the browser's connections. */
let isQuorumInDoubt = false;

const TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

export interface Query {
  resource: ResourcePath;
  namespace?: string;
  /** Follows one object, for which the permission to get it is enough. */
  name?: string;
  labels?: string;
  fields?: string;
  /** Asks for the server's Table, with this much of each object. */
  table?: "Metadata" | "Object";
}

export const LOADING: Snapshot<never> = { rows: [], columns: [], loaded: false };

export class Informer {
  snapshot: Snapshot = LOADING;
  private collection = new Collection();
  private loaded = false;
  private failure: Failure | undefined;
  private readonly listeners = new Set<() => void>();
  private running: AbortController | undefined;
  private publishTimer: number | undefined;
  private publishedAt = -Infinity;
  /** When the current watch, or the wait for the next poll, began. */
  private openedAt: number | undefined;

  constructor(private readonly query: Query) {}

  get isIdle(): boolean {
    return this.listeners.size === 0;
  }

  /** Runs while it has subscribers. A later subscriber resumes the watch instead of listing again. */
  readonly subscribe = (listener: () => void): (() => void) => {
    if (this.isIdle) {
      this.running = new AbortController();
      void this.run(this.running.signal);
    }
    this.listeners.add(listener);
    return () => {
      this.listeners.delete(listener);
      if (this.isIdle) this.running?.abort();
    };
  };

  private async run(signal: AbortSignal): Promise<void> {
    let failures = 0;
    while (!signal.aborted) {
      this.openedAt = undefined;
      let failure: Failure | undefined;
      try {
        if (!this.loaded || !this.collection.resourceVersion) await this.list(signal);
        await this.follow(signal);
      } catch (error) {
        failure = Failure.from(error);
      }
      if (isAborted(signal)) return;
      failures = this.wasHealthy() ? 1 : failures + 1;
      const isPermanent = failure && !failure.isTransient && failure.code !== 410;
      // Only a list can replace an expired resourceVersion, or one from before a restore (504).
      if (isPermanent || failure?.code === 410 || failure?.code === 504) this.collection.resourceVersion = "";
      if (isPermanent) this.replace(new Collection(), false);
      // Watches keep failing for as long as there is no quorum.
      const isExpected = this.failure === CACHED && failure?.code !== 0;
      if (failure && (isPermanent || (failures > TOLERATED_FAILURES && !isExpected))) this.setFailure(failure);
      await sleep(isPermanent ? POLL_INTERVAL_MS : backoff(failures), signal);
    }
  }

  private wasHealthy(): boolean {
    return this.openedAt !== undefined && performance.now() - this.openedAt >= HEALTHY_WATCH_MS;
  }

  private path(parameters: Record<string, string | number | boolean>): string {
    const { resource, namespace, name, labels, fields, table } = this.query;
    return withQuery(apiPath(resource, namespace), {
      labelSelector: labels,
      fieldSelector: name ? fieldEquals("metadata.name", name) : fields,
      includeObject: table,
      ...parameters,
    });
  }

  private get accept(): string {
    return this.query.table ? TABLE : "application/json";
  }

  private async list(signal: AbortSignal): Promise<void> {
    try {
      if (this.loaded || !isQuorumInDoubt) {
        await this.read(false, signal);
        return;
      }
    } catch (error) {
      if (signal.aborted || !Failure.from(error).isTransient) throw error;
    }
    await this.read(true, signal);
  }

  private async read(isCached: boolean, signal: AbortSignal): Promise<void> {
    const version = { resourceVersion: isCached && "0" };
    const { resource, namespace, name } = this.query;
    const fresh = new Collection();
    try {
      let next = "";
      do {
        const path = this.path({ limit: PAGE_SIZE, ...(next ? { continue: next } : version) });
        const timeoutMs = next || isCached ? undefined : CONSISTENT_TIMEOUT_MS;
        next = fresh.addPage(await kube(path, { accept: this.accept, signal, timeoutMs }));
        if (fresh.rows.size > MAX_ROWS) throw tooMany();
        // The first list is shown as it arrives. A later one replaces the old rows when it is complete.
        if (next && !this.loaded) this.replace(fresh, false);
      } while (next);
    } catch (error) {
      if (!name || Failure.from(error).kind !== "forbidden") throw error;
      fresh.addPage({ items: [await getIfFound(withQuery(apiPath(resource, namespace, name), version), signal)] });
    }
    this.replace(fresh, true);
    this.setCached(isCached);
  }

  /** Watches until the watch ends. Where there is no watch, waits for the next poll. */
  private async follow(signal: AbortSignal): Promise<void> {
    const { collection } = this;
    try {
      if (collection.resourceVersion) {
        await watch(
          {
            path: () => this.path({ watch: 1, allowWatchBookmarks: true, resourceVersion: collection.resourceVersion }),
            accept: this.accept,
            onOpen: () => {
              this.openedAt ??= performance.now();
              this.setCached(false);
            },
            onStall: () => this.setCached(true),
            onEvent: (event) => {
              if (collection.rows.size > MAX_ROWS) this.setFailure(tooMany());
              else if (collection.apply(event)) this.publish();
            },
          },
          signal,
        );
        return;
      }
    } catch (error) {
      if (![403, 405].includes(Failure.from(error).code)) throw error;
    }
    collection.resourceVersion = "";
    this.openedAt = performance.now();
    await sleep(POLL_INTERVAL_MS, signal);
  }

  private replace(collection: Collection, loaded: boolean): void {
    this.collection = collection;
    this.loaded = loaded;
    this.publish();
  }

  private setCached(isCached: boolean): void {
    isQuorumInDoubt = isCached;
    this.setFailure(isCached ? CACHED : undefined);
  }

  private setFailure(failure: Failure | undefined): void {
    if (failure?.message === this.failure?.message) return;
    this.failure = failure;
    this.publish();
  }

  private publish(): void {
    const delay = Math.max(this.publishedAt + PUBLISH_INTERVAL_MS - performance.now(), 0);
    this.publishTimer ??= window.setTimeout(() => {
      this.publishTimer = undefined;
      this.publishedAt = performance.now();
      const { rows, columns } = this.collection;
      this.snapshot = { rows: [...rows.values()], columns, loaded: this.loaded, failure: this.failure };
      for (const listener of this.listeners) listener();
    }, delay);
  }
}

function tooMany(): Failure {
  return new Failure(
    413,
    `There are more than ${MAX_ROWS.toLocaleString("en")} objects. Choose a namespace or labels.`,
  );
}
