/** Revisions, rollback and restart of workloads, as `kubectl rollout` does them. */
import type { ControllerRevision, Deployment, ReplicaSet } from "kubernetes-types/apps/v1";
import type { PodTemplateSpec } from "kubernetes-types/core/v1";
import { isEqual, type Patch } from "./edit";
import { isOwnedBy, LAST_APPLIED, valueAt, type KubeObject } from "./object";

const REVISION = "deployment.kubernetes.io/revision";

/** Annotations that a Deployment keeps in a rollback. All others come from the ReplicaSet. */
const KEPT_ANNOTATIONS = new Set([
  LAST_APPLIED,
  REVISION,
  "deployment.kubernetes.io/revision-history",
  "deployment.kubernetes.io/desired-replicas",
  "deployment.kubernetes.io/max-replicas",
  "deprecated.deployment.rollback.to",
]);

export interface Revision {
  number: number;
  /** A ReplicaSet or a ControllerRevision. */
  source: KubeObject;
  template: PodTemplateSpec;
  changeCause: string;
  isCurrent: boolean;
}

/** The revisions of a workload among `candidates`, newest first. */
export function revisionsOf(workload: KubeObject, candidates: KubeObject[]): Revision[] {
  const revisions = candidates
    .filter((source) => isOwnedBy(source, workload))
    .map((source) => {
      const annotations = source.metadata?.annotations;
      const isReplicaSet = workload.kind === "Deployment";
      const template = isReplicaSet ? replicaSetTemplate(source as ReplicaSet) : revisionTemplate(source);
      return {
        number: isReplicaSet ? Number(annotations?.[REVISION] ?? 0) : (source as ControllerRevision).revision,
        source,
        template,
        changeCause: annotations?.["kubernetes.io/change-cause"] ?? "",
        isCurrent: isEqual(withoutNulls(template), withoutNulls(valueAt(workload, "spec", "template"))),
      };
    });
  return revisions.sort((a, b) => b.number - a.number);
}

function replicaSetTemplate(replicaSet: ReplicaSet): PodTemplateSpec {
  const template = structuredClone(replicaSet.spec?.template ?? {});
  delete template.metadata?.labels?.["pod-template-hash"];
  return template;
}

function revisionTemplate(revision: KubeObject): PodTemplateSpec {
  const template = structuredClone(valueAt(revision, "data", "spec", "template") ?? {}) as { $patch?: string };
  delete template.$patch;
  return template as PodTemplateSpec;
}

/** Older servers stored `creationTimestamp: null` in templates. */
function withoutNulls(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value ?? {}), (_, inner: unknown) => inner ?? undefined);
}

function rejectPaused(workload: KubeObject, action: string): void {
  if ((workload as Deployment).spec?.paused)
    throw new Error(`A paused Deployment cannot be ${action}: resume it first.`);
}

export function rollbackPatch(workload: KubeObject, revision: Revision): Patch {
  rejectPaused(workload, "rolled back");
  if (workload.kind !== "Deployment") return { type: "strategic-merge", body: valueAt(revision.source, "data") };
  const annotations = (object: KubeObject, kept: boolean) =>
    Object.entries(object.metadata?.annotations ?? {}).filter(([key]) => KEPT_ANNOTATIONS.has(key) === kept);
  const value = Object.fromEntries([...annotations(workload, true), ...annotations(revision.source, false)]);
  return {
    type: "json",
    body: [
      { op: "replace", path: "/spec/template", value: revision.template },
      { op: "add", path: "/metadata/annotations", value },
    ],
  };
}

export function restartPatch(workload: KubeObject, now: Date): Patch {
  rejectPaused(workload, "restarted");
  const annotations = { "kubectl.kubernetes.io/restartedAt": now.toISOString().replace(/\.\d+Z$/, "Z") };
  return { type: "merge", body: { spec: { template: { metadata: { annotations } } } } };
}
