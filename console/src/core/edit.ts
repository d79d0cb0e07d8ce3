/** Turns an edited object into a JSON merge patch, and detects conflicts with concurrent changes. */
import { isRecord, valueAt, type KubeObject } from "./object";

export interface Patch {
  type: "json" | "merge" | "strategic-merge";
  body: unknown;
}

export function isEqual(a: unknown, b: unknown): boolean {
  if (Array.isArray(a) && Array.isArray(b)) return a.length === b.length && a.every((item, i) => isEqual(item, b[i]));
  if (!isRecord(a) || !isRecord(b)) return a === b;
  const keys = Object.keys(a);
  return keys.length === Object.keys(b).length && keys.every((key) => isEqual(a[key], valueAt(b, key)));
}

/** The merge patch (RFC 7386) from `before` to `after`; `undefined` if they are equal. Lists are replaced whole. */
export function mergePatch(before: unknown, after: unknown): unknown {
  if (isEqual(before ?? null, after ?? null)) return undefined;
  if (!isRecord(before) || !isRecord(after)) return after ?? null;
  const keys = [...new Set([...Object.keys(before), ...Object.keys(after)])];
  const changes = keys
    .map((key) => [key, mergePatch(valueAt(before, key), valueAt(after, key))] as const)
    .filter(([, change]) => change !== undefined);
  return changes.length > 0 ? Object.fromEntries(changes) : undefined;
}

/** The fields that `patch` sets and that changed to something else since `base`, with their values in `live`. */
function conflictsOf(patch: unknown, base: unknown, live: unknown, path: string[]): [string, unknown][] {
  if (isEqual(base, live) || isEqual(patch, live ?? null)) return [];
  if (!isRecord(patch) || !isRecord(live)) return [[path.join("."), live ?? null]];
  return Object.entries(patch).flatMap(([key, change]) =>
    conflictsOf(change, valueAt(base, key), valueAt(live, key), [...path, key]),
  );
}

export interface EditPlan {
  /** Applies only to the version of `live` that was checked for conflicts. */
  patch: Patch;
  /** The concurrent changes that the patch overwrites, by field. */
  overwritten: Record<string, unknown>;
}

const IDENTITY = [["apiVersion"], ["kind"], ["metadata", "name"], ["metadata", "namespace"]];

/** The user changed `base` into `edited`, and the cluster now has `live`. */
export function planEdit(base: KubeObject, edited: KubeObject, live: KubeObject): EditPlan {
  const changed = IDENTITY.find((path) => valueAt(base, ...path) !== valueAt(edited, ...path));
  if (changed) throw new Error(`${changed.join(".")} cannot be changed.`);
  const changes = mergePatch(base, edited);
  if (!isRecord(changes)) throw new Error("Nothing has changed.");
  const conflicts = conflictsOf(changes, base, live, []);
  if (base.metadata?.uid !== live.metadata?.uid)
    conflicts.unshift(["the whole object (it was recreated)", live.metadata?.uid]);
  const metadata = { ...(changes as KubeObject).metadata, resourceVersion: live.metadata?.resourceVersion };
  return { patch: { type: "merge", body: { ...changes, metadata } }, overwritten: Object.fromEntries(conflicts) };
}
