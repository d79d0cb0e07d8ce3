/** Carries out a drain: cordons the node, evicts its pods, and waits until they are gone. */
import type { Pod } from "kubernetes-types/core/v1";
import type { PodDisruptionBudget } from "kubernetes-types/policy/v1";
import type { Budgets } from "../core/disruption";
import { daemonSetOf, planDrain, type DrainOptions } from "../core/drain";
import { Failure } from "../core/failure";
import { keyOf, nameOf } from "../core/object";
import { apiPath, DAEMON_SETS, DISRUPTION_BUDGETS, NODES, PODS, withQuery } from "../core/resource";
import { fieldEquals } from "../core/selector";
import { getIfFound, kube, patch, sleep } from "./http";

const DRAIN_TIMEOUT_MINUTES = 10;
/** As in kubectl. */
const EVICTION_RETRY_MS = 5000;
const POLL_INTERVAL_MS = 1000;

export interface NodePods {
  pods: Pod[];
  daemonSets: Set<string>;
}

export async function setUnschedulable(node: string, unschedulable: boolean): Promise<void> {
  await patch(apiPath(NODES, undefined, node), {
    type: "merge",
    body: { spec: { unschedulable: unschedulable || null } },
  });
}

async function listPods(node: string, signal: AbortSignal): Promise<Pod[]> {
  const path = withQuery(apiPath(PODS), { fieldSelector: fieldEquals("spec.nodeName", node) });
  return (await kube<{ items: Pod[] }>(path, { signal })).items;
}

export async function observeNode(node: string, signal: AbortSignal): Promise<NodePods> {
  const pods = await listPods(node, signal);
  const daemonSets = new Set(pods.flatMap((pod) => daemonSetOf(pod) ?? []));
  for (const key of daemonSets) {
    const [namespace, name] = key.split("/");
    if (!(await getIfFound(apiPath(DAEMON_SETS, namespace, name), signal))) daemonSets.delete(key);
  }
  return { pods, daemonSets };
}

/** Lists by namespace, because the user may be allowed to read only some. */
export async function listBudgets(pods: Pod[], signal: AbortSignal): Promise<Budgets> {
  const namespaces = [...new Set(pods.map(({ metadata }) => metadata?.namespace ?? ""))];
  const list = (namespace: string) =>
    kube<{ items: PodDisruptionBudget[] }>(apiPath(DISRUPTION_BUDGETS, namespace), { signal }).then(
      ({ items }) => items,
      (error: unknown) => Failure.from(error),
    );
  return new Map(await Promise.all(namespaces.map(async (namespace) => [namespace, await list(namespace)] as const)));
}

/** Resolves when the pod is being deleted or is gone. */
async function evict(pod: Pod, signal: AbortSignal): Promise<void> {
  const { name, namespace, uid } = pod.metadata ?? {};
  const body = {
    apiVersion: "policy/v1",
    kind: "Eviction",
    metadata: { name, namespace },
    deleteOptions: { preconditions: { uid } },
  };
  try {
    await kube(`${apiPath(PODS, namespace, nameOf(pod))}/eviction`, { body, signal });
  } catch (error) {
    const failure = Failure.from(error);
    // A failed precondition means that another pod has taken the name.
    if (failure.code !== 404 && !(failure.code === 409 && failure.message.includes("UID"))) throw failure;
  }
}

/** Reports the state of each pod by its key. Aborting leaves the node cordoned, as interrupting kubectl does. */
export async function drain(
  node: string,
  options: DrainOptions,
  report: (pod: string, state: string) => void,
  signal: AbortSignal,
): Promise<void> {
  await setUnschedulable(node, true);
  const { pods, daemonSets } = await observeNode(node, signal);
  const steps = planDrain(pods, daemonSets, options);
  const blocked = steps.find(({ action }) => action === "block");
  if (blocked) throw new Error(`The node is cordoned, but ${keyOf(blocked.pod)} blocks the drain: ${blocked.note}.`);

  const deadline = Date.now() + DRAIN_TIMEOUT_MINUTES * 60_000;
  let remaining = steps.filter(({ action }) => action === "evict").map(({ pod }) => ({ pod, evictAt: 0 }));
  while (remaining.length > 0) {
    if (Date.now() > deadline)
      throw new Error(`Pods remain after ${DRAIN_TIMEOUT_MINUTES} minutes. The node stays cordoned.`);
    for (const entry of remaining.filter(({ evictAt }) => evictAt <= Date.now())) {
      const failure = await evict(entry.pod, signal).catch(transientFailure);
      signal.throwIfAborted();
      entry.evictAt = failure ? Date.now() + EVICTION_RETRY_MS : Infinity;
      report(keyOf(entry.pod), failure ? `Waiting: ${failure.message}` : "Terminating");
    }
    await sleep(POLL_INTERVAL_MS, signal);
    const present = await listPods(node, signal).catch(transientFailure);
    signal.throwIfAborted();
    if (present instanceof Failure) continue;
    const uids = new Set(present.map(({ metadata }) => metadata?.uid));
    for (const { pod } of remaining) if (!uids.has(pod.metadata?.uid)) report(keyOf(pod), "Gone");
    remaining = remaining.filter(({ pod }) => uids.has(pod.metadata?.uid));
  }
}

/** A PodDisruptionBudget (429) or a failover delays a drain. Other errors end it. */
function transientFailure(error: unknown): Failure {
  const failure = Failure.from(error);
  if (!failure.isTransient) throw failure;
  return failure;
}
