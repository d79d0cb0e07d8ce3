/** Predicts how PodDisruptionBudgets affect evictions, by the rules of `apiserver/src/endpoints/eviction.rs`. */
import type { Pod } from "kubernetes-types/core/v1";
import type { PodDisruptionBudget } from "kubernetes-types/policy/v1";
import { controllerOf } from "./drain";
import { Failure } from "./failure";
import { isFinished } from "./health";
import { conditionsOf, conditionStatus, nameOf } from "./object";
import { plural } from "./quantity";
import { matchesSelector } from "./selector";

/** By namespace: its budgets, or why they cannot be listed. */
export type Budgets = ReadonlyMap<string, PodDisruptionBudget[] | Failure>;

export interface Obstacle {
  /** A delay ends when enough pods are healthy. A block lasts until the budget or the workload is changed. */
  effect: "delayed" | "blocked" | "unknown";
  note: string;
}

/** The pods that may not be evicted at once, if all are evicted in this order. */
export function findObstacles(pods: Pod[], budgets: Budgets): Map<Pod, Obstacle> {
  const obstacles = new Map<Pod, Obstacle>();
  const charged = new Map<PodDisruptionBudget, Pod[]>();
  const check = (pod: Pod): Obstacle | undefined => {
    if (isFinished(pod) || pod.status?.phase === "Pending" || pod.metadata?.deletionTimestamp) return undefined;
    const listed = budgets.get(pod.metadata?.namespace ?? "") ?? [];
    if (listed instanceof Failure)
      return { effect: "unknown", note: `cannot list PodDisruptionBudgets: ${listed.message}` };
    const covering = listed.filter(({ spec }) => matchesSelector(spec?.selector, pod.metadata?.labels));
    if (covering.length > 1)
      return { effect: "blocked", note: `more than one budget covers it: ${covering.map(nameOf).join(", ")}` };
    const [budget] = covering;
    if (!budget || (conditionStatus(pod, "Ready") !== "True" && allowsUnready(budget))) return undefined;
    const earlier = charged.get(budget) ?? [];
    charged.set(budget, [...earlier, pod]);
    return checkBudget(budget, earlier);
  };
  for (const pod of pods) {
    const obstacle = check(pod);
    if (obstacle) obstacles.set(pod, obstacle);
  }
  return obstacles;
}

function allowsUnready({ spec, status }: PodDisruptionBudget): boolean {
  const { currentHealthy = 0, desiredHealthy = 0 } = status ?? {};
  return spec?.unhealthyPodEvictionPolicy === "AlwaysAllow" || (currentHealthy >= desiredHealthy && desiredHealthy > 0);
}

/** Whether the budget allows one more eviction after those of the `earlier` pods. */
function checkBudget(budget: PodDisruptionBudget, earlier: Pod[]): Obstacle | undefined {
  const { disruptionsAllowed = 0, currentHealthy = 0, desiredHealthy = 0, expectedPods = 0 } = budget.status ?? {};
  const obstacle = (effect: Obstacle["effect"], why: string) => ({ effect, note: `budget ${nameOf(budget)} ${why}` });
  if ((budget.status?.observedGeneration ?? 0) < (budget.metadata?.generation ?? 0))
    return obstacle("delayed", "is still being processed");
  if (earlier.length < disruptionsAllowed) return undefined;
  const failed = conditionsOf(budget).find(({ reason }) => reason === "SyncFailed");
  if (failed) return obstacle("blocked", `failed to sync: ${failed.message ?? ""}`);
  if (expectedPods === 0) return obstacle("blocked", "expects no pods, so it allows no disruption");
  const needs = `needs ${plural(desiredHealthy, "healthy pod")}`;
  const neverReplaced = earlier.filter((pod) => !controllerOf(pod)).length;
  if (desiredHealthy >= expectedPods - neverReplaced) return obstacle("blocked", `${needs} of ${expectedPods}`);
  return disruptionsAllowed > 0
    ? obstacle("delayed", `allows ${plural(disruptionsAllowed, "disruption")} at a time`)
    : obstacle("delayed", `${needs} and has ${currentHealthy}`);
}
