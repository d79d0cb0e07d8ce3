/** Which pods a drain evicts. The rules are those of `kubectl drain --ignore-daemonsets`. */
import type { Pod } from "kubernetes-types/core/v1";
import type { OwnerReference } from "kubernetes-types/meta/v1";
import { isFinished } from "./health";

export interface DrainOptions {
  /** Also evict pods that no controller will recreate. */
  force: boolean;
  deleteEmptyDirData: boolean;
}

export interface DrainStep {
  pod: Pod;
  action: "evict" | "skip" | "block";
  note: string;
}

const MIRROR_ANNOTATION = "kubernetes.io/config.mirror";

export const controllerOf = (pod: Pod): OwnerReference | undefined =>
  pod.metadata?.ownerReferences?.find((owner) => owner.controller);

/** `namespace/name` of the DaemonSet that controls a pod. */
export function daemonSetOf(pod: Pod): string | undefined {
  const owner = controllerOf(pod);
  return owner?.kind === "DaemonSet" ? `${pod.metadata?.namespace ?? ""}/${owner.name}` : undefined;
}

/** `daemonSets` holds those DaemonSets of the pods that still exist. One blocked pod blocks the whole drain. */
export function planDrain(pods: Pod[], daemonSets: ReadonlySet<string>, options: DrainOptions): DrainStep[] {
  return pods.map((pod) => ({ pod, ...decide(pod, daemonSets, options) }));
}

function decide(pod: Pod, daemonSets: ReadonlySet<string>, options: DrainOptions): Omit<DrainStep, "pod"> {
  if (pod.metadata?.annotations?.[MIRROR_ANNOTATION] !== undefined) return { action: "skip", note: "static pod" };
  if (isFinished(pod)) return { action: "evict", note: "finished" };
  const daemonSet = daemonSetOf(pod);
  if (daemonSet && daemonSets.has(daemonSet)) return { action: "skip", note: "managed by a DaemonSet" };

  const risks: { note: string; accepted: boolean }[] = [];
  if (daemonSet || !controllerOf(pod)) risks.push({ note: "no controller will recreate it", accepted: options.force });
  if (pod.spec?.volumes?.some((volume) => volume.emptyDir)) {
    risks.push({ note: "its emptyDir data will be lost", accepted: options.deleteEmptyDirData });
  }
  const action = risks.every(({ accepted }) => accepted) ? "evict" : "block";
  return { action, note: risks.map(({ note }) => note).join("; ") };
}
