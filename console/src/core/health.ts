/** One-word states of objects, and how alarming they are. */
import type { Deployment, DaemonSet } from "kubernetes-types/apps/v1";
import type { ContainerState, Node, Pod } from "kubernetes-types/core/v1";
import { conditionStatus, toText, valueAt, type Condition, type KubeObject } from "./object";

export type Tone = "good" | "busy" | "warn" | "bad" | "neutral";

const TONES: [RegExp, Tone][] = [
  [/Err|BackOff|Fail|OOM|Evicted|NotReady|Lost|Invalid|ExitCode|Signal|DeadlineExceeded|CannotRun/, "bad"],
  [/Disabled|Unknown|Warning|Suspended|Paused|Terminating|Released|Degraded|Unready/, "warn"],
  [/^(Pending|Init:|ContainerCreating|PodInitializing|Progressing|SchedulingGated|Waiting)/, "busy"],
  [/^(Running|Ready|Active|Bound|Available|Healthy)$/, "good"],
];

export function toneOf(state: string): Tone {
  return TONES.find(([pattern]) => pattern.test(state))?.[1] ?? "neutral";
}

export function conditionTone({ type = "", status }: Condition): Tone {
  if (status !== "True" && status !== "False") return "warn";
  const isProblem = /Pressure|Unavailable|Fail|Error|Degraded|Stalled|DisruptionTarget|Remaining|NonStructural/.test(
    type,
  );
  if (type === "ScalingLimited") return status === "True" ? "warn" : "neutral";
  if (isProblem) return status === "True" ? "bad" : "neutral";
  return status === "True" ? "good" : "warn";
}

export function containerState(state: ContainerState | undefined): string {
  if (state?.running) return "Running";
  if (state?.terminated) return state.terminated.reason ?? `ExitCode:${state.terminated.exitCode}`;
  return state?.waiting?.reason ?? "Waiting";
}

export const isFinished = (pod: Pod): boolean => pod.status?.phase === "Succeeded" || pod.status?.phase === "Failed";

function podState(pod: Pod): string {
  const { phase = "Pending", reason, initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  if (phase === "Succeeded") return "Completed";
  const states = [...initContainerStatuses, ...containerStatuses].map(({ state }) => containerState(state));
  const failing = states.find((state) => toneOf(state) === "bad");
  const isUnready = phase === "Running" && conditionStatus(pod, "Ready") !== "True";
  return reason ?? failing ?? (isUnready ? "Unready" : phase);
}

function nodeState(node: Node): string {
  const ready = conditionStatus(node, "Ready") === "True" ? "Ready" : "NotReady";
  return node.spec?.unschedulable ? `${ready},SchedulingDisabled` : ready;
}

export interface Replicas {
  desired: number;
  current: number;
  updated: number;
  ready: number;
}

/** Of a Deployment, StatefulSet, ReplicaSet or DaemonSet. */
export function replicasOf(object: KubeObject): Replicas {
  if (object.kind === "DaemonSet") {
    const { status } = object as DaemonSet;
    return {
      desired: status?.desiredNumberScheduled ?? 0,
      current: status?.currentNumberScheduled ?? 0,
      updated: status?.updatedNumberScheduled ?? 0,
      ready: status?.numberReady ?? 0,
    };
  }
  const { spec, status } = object as Deployment;
  const current = status?.replicas ?? 0;
  const updated = object.kind === "ReplicaSet" ? current : (status?.updatedReplicas ?? 0);
  return { desired: spec?.replicas ?? 1, current, updated, ready: status?.readyReplicas ?? 0 };
}

function workloadState(object: KubeObject): string {
  if (valueAt(object, "spec", "paused") === true) return "Paused";
  if (conditionStatus(object, "Progressing") === "False") return "ProgressDeadlineExceeded";
  if (conditionStatus(object, "ReplicaFailure") === "True") return "ReplicaFailure";
  const { desired, current, updated, ready } = replicasOf(object);
  const isObserved = valueAt(object, "status", "observedGeneration") === object.metadata?.generation;
  if (!isObserved || [current, updated, ready].some((count) => count !== desired)) return "Progressing";
  return desired === 0 ? "Scaled to zero" : "Available";
}

function jobState(job: KubeObject): string {
  const active = valueAt(job, "status", "ready") ? "Running" : "Pending";
  return ["Complete", "Failed", "Suspended"].find((type) => conditionStatus(job, type) === "True") ?? active;
}

/** The state of an object of the resource with this ID; empty if it has none. */
export function stateOf(resource: string, object: KubeObject): string {
  if (object.metadata?.deletionTimestamp) return "Terminating";
  if (resource === "pods") return podState(object as Pod);
  if (resource === "nodes") return nodeState(object as Node);
  if (resource === "jobs.batch") return jobState(object);
  if (/^(deployments|statefulsets|daemonsets|replicasets)\.apps$/.test(resource)) return workloadState(object);
  const ready = conditionStatus(object, "Ready");
  return toText(valueAt(object, "status", "phase")) || (ready ? (ready === "True" ? "Ready" : "NotReady") : "");
}
