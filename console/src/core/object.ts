/** The parts that all Kubernetes objects share. */
import type { ObjectMeta } from "kubernetes-types/meta/v1";

export interface KubeObject {
  apiVersion?: string;
  kind?: string;
  metadata?: ObjectMeta;
}

export interface Condition {
  type?: string;
  status?: string;
  reason?: string;
  message?: string;
  lastTransitionTime?: string;
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** The value at a path in an object of unknown shape. */
export function valueAt(value: unknown, ...path: string[]): unknown {
  return path.reduce((at, key) => (isRecord(at) && Object.hasOwn(at, key) ? at[key] : undefined), value);
}

/** Any JSON value as text. */
export function toText(value: unknown): string {
  if (value == null) return "";
  return typeof value === "string" ? value : JSON.stringify(value);
}

export const nameOf = (object: KubeObject): string => object.metadata?.name ?? "";

/** `namespace/name`, or the name of a cluster-scoped object. */
export function keyOf(object: KubeObject): string {
  const namespace = object.metadata?.namespace;
  return namespace ? `${namespace}/${nameOf(object)}` : nameOf(object);
}

export function withoutManagedFields(object: KubeObject): KubeObject {
  return { ...object, metadata: { ...object.metadata, managedFields: undefined } };
}

/** The group of `apps/v1` is `apps`; that of `v1` is empty. */
export function groupOf(apiVersion: string): string {
  return apiVersion.slice(0, Math.max(apiVersion.indexOf("/"), 0));
}

export function isOwnedBy(object: KubeObject, owner: KubeObject): boolean {
  return object.metadata?.ownerReferences?.some(({ uid }) => uid === owner.metadata?.uid) ?? false;
}

/** `status.conditions`. Custom resources may hold anything there. */
export function conditionsOf(object: KubeObject): Condition[] {
  const conditions = valueAt(object, "status", "conditions");
  if (!Array.isArray(conditions)) return [];
  return conditions.filter(isRecord).map((condition) => ({
    type: toText(condition.type),
    status: toText(condition.status),
    reason: toText(condition.reason),
    message: toText(condition.message),
    lastTransitionTime: toText(condition.lastTransitionTime),
  }));
}

export function conditionStatus(object: KubeObject, type: string): string | undefined {
  return conditionsOf(object).find((condition) => condition.type === type)?.status;
}

export const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";
