/** The watch reducer: a list of objects or Table rows, kept current by watch events. */
import type { Failure } from "./failure";
import { isRecord, keyOf, toText, valueAt, type KubeObject } from "./object";

export interface ColumnDefinition {
  name: string;
  type?: string;
  format?: string;
  description?: string;
  priority?: number;
}

export interface Row<T = KubeObject> {
  key: string;
  object: T;
  /** Empty unless the server sent a Table. */
  cells: unknown[];
}

export interface Snapshot<T = KubeObject> {
  rows: Row<T>[];
  columns: ColumnDefinition[];
  /** Whether `rows` is a complete list. It is out of date while there is a failure. */
  loaded: boolean;
  failure?: Failure;
}

export interface WatchEvent {
  type: string;
  object: unknown;
}

export class Collection {
  readonly rows = new Map<string, Row>();
  columns: ColumnDefinition[] = [];
  /** Where a watch resumes. */
  resourceVersion = "";

  /** Adds a page of a list or Table, and returns the token of the next page. */
  addPage(page: unknown): string {
    for (const row of this.read(page, valueAt(page, "items"))) this.rows.set(row.key, row);
    this.resourceVersion = toText(valueAt(page, "metadata", "resourceVersion"));
    return toText(valueAt(page, "metadata", "continue"));
  }

  /** Applies an event, and returns whether any row changed. */
  apply({ type, object }: WatchEvent): boolean {
    const rows = type === "BOOKMARK" ? [] : this.read(object, [object]);
    for (const row of rows) {
      if (type === "DELETED") this.rows.delete(row.key);
      else this.rows.set(row.key, row);
    }
    const version = toText(valueAt(object, "metadata", "resourceVersion"));
    this.resourceVersion = version || (rows[0]?.object.metadata?.resourceVersion ?? this.resourceVersion);
    return rows.length > 0;
  }

  private read(body: unknown, items: unknown): Row[] {
    if (!isTable(body)) return asArray(items).flatMap((item) => toRow(item, []));
    // Of a watch's events, only the first has the columns.
    const columns = asArray(body.columnDefinitions) as ColumnDefinition[];
    if (this.columns.length === 0) this.columns = columns;
    return asArray(body.rows).flatMap((row) => toRow(valueAt(row, "object"), asArray(valueAt(row, "cells"))));
  }
}

function isTable(body: unknown): body is Record<string, unknown> {
  return isRecord(body) && body.kind === "Table" && body.apiVersion === "meta.k8s.io/v1";
}

function asArray(value: unknown): unknown[] {
  return Array.isArray(value) ? value : [];
}

function toRow(value: unknown, cells: unknown[]): Row[] {
  if (typeof valueAt(value, "metadata", "name") !== "string") return [];
  const object = value as KubeObject;
  // No view shows them, and they are most of an object's size.
  delete object.metadata?.managedFields;
  return [{ key: keyOf(object), object, cells }];
}
