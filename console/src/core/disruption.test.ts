import type { Pod } from "kubernetes-types/core/v1";
import type { PodDisruptionBudget } from "kubernetes-types/policy/v1";
import { expect, test } from "vitest";
import { findObstacles } from "./disruption";
import { Failure } from "./failure";

function pod(status = {}, metadata = {}): Pod {
  const ownerReferences = [{ apiVersion: "apps/v1", kind: "ReplicaSet", name: "web", uid: "1", controller: true }];
  return {
    metadata: { namespace: "ns", labels: { app: "web" }, ownerReferences, ...metadata },
    status: { phase: "Running", conditions: [{ type: "Ready", status: "True" }], ...status },
  };
}

/** A budget that expects three pods. */
function budget(currentHealthy: number, desiredHealthy: number, spec = {}, status = {}): PodDisruptionBudget {
  const disruptionsAllowed = Math.max(currentHealthy - desiredHealthy, 0);
  return {
    metadata: { name: "web", generation: 2 },
    spec: { selector: {}, ...spec },
    status: { observedGeneration: 2, expectedPods: 3, currentHealthy, desiredHealthy, disruptionsAllowed, ...status },
  };
}

function effects(pods: Pod[], budgets: PodDisruptionBudget[] | Failure): string {
  const obstacles = findObstacles(pods, new Map([["ns", budgets]]));
  return pods.map((one) => obstacles.get(one)?.effect ?? "free").join(" ");
}

const UNREADY = pod({ conditions: [] });
const ALWAYS_ALLOW = { unhealthyPodEvictionPolicy: "AlwaysAllow" };

test("evictions use up a budget, which blocks if replacements cannot refill it", () => {
  expect(effects([pod(), pod(), pod()], [budget(3, 2)])).toBe("free delayed delayed");
  expect(effects([pod()], [budget(2, 2)])).toBe("delayed");
  expect(effects([pod()], [budget(3, 3)])).toBe("blocked");
  expect(effects([pod({}, { ownerReferences: [] }), pod()], [budget(3, 2)])).toBe("free blocked");
});

test("several budgets block even a pod that each would allow", () => {
  expect(effects([pod(), UNREADY], [budget(3, 0, ALWAYS_ALLOW), budget(3, 0, ALWAYS_ALLOW)])).toBe("blocked blocked");
});

test("pending, finished and terminating pods, and other namespaces, are exempt", () => {
  const pods = [pod({ phase: "Pending" }), pod({ phase: "Failed" }), pod({}, { deletionTimestamp: "now" })];
  expect(effects([...pods, pod({}, { namespace: "other" })], [budget(3, 3)])).toBe("free free free free");
});

test("unready pods follow unhealthyPodEvictionPolicy", () => {
  expect(effects([UNREADY, pod()], [budget(2, 1)])).toBe("free free");
  expect(effects([UNREADY], [budget(1, 2)])).toBe("delayed");
  expect(effects([UNREADY], [budget(0, 0)])).toBe("delayed");
  expect(effects([UNREADY, pod()], [budget(1, 2, ALWAYS_ALLOW)])).toBe("free delayed");
});

test("outdated, failed and unreadable budgets are not taken to allow an eviction", () => {
  expect(effects([pod()], [budget(3, 0, {}, { observedGeneration: 1 })])).toBe("delayed");
  expect(effects([pod()], [budget(2, 2, {}, { conditions: [{ reason: "SyncFailed" }] })])).toBe("blocked");
  expect(effects([pod()], new Failure(403, "forbidden"))).toBe("unknown");
});

test.each([
  [null, "free"],
  [{}, "blocked"],
  [{ matchLabels: { app: "db" } }, "free"],
  [{ matchExpressions: [{ key: "app", operator: "In", values: ["db", "web"] }] }, "blocked"],
  [{ matchExpressions: [{ key: "tier", operator: "NotIn", values: [""] }] }, "blocked"],
  [{ matchExpressions: [{ key: "constructor", operator: "Exists" }] }, "free"],
  [{ matchLabels: { app: "web" }, matchExpressions: [{ key: "app", operator: "DoesNotExist" }] }, "free"],
])("with the selector %j a pod is %s", (selector, effect) => {
  expect(effects([pod()], [budget(3, 3, { selector })])).toBe(effect);
});
