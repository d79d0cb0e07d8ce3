import type { Pod } from "kubernetes-types/core/v1";
import { expect, test } from "vitest";
import { stateOf, toneOf } from "./health";
import { conditionsOf, type KubeObject } from "./object";
import { requestsOf } from "./usage";

test("a failing container outranks the phase", () => {
  const pod = {
    status: { phase: "Running", containerStatuses: [{ state: { waiting: { reason: "CrashLoopBackOff" } } }] },
  };
  expect(stateOf("pods", pod as KubeObject)).toBe("CrashLoopBackOff");
  expect(["Init:Error", "Init:0/2", "NotReady", "Ready,SchedulingDisabled", "Ready"].map(toneOf)).toEqual([
    "bad",
    "busy",
    "bad",
    "warn",
    "good",
  ]);
});

test("a rollout is complete only when the controller has seen it and old pods are gone", () => {
  const state = (status: object) => {
    const complete = { observedGeneration: 2, replicas: 2, updatedReplicas: 2, readyReplicas: 2 };
    const deployment = { metadata: { generation: 2 }, spec: { replicas: 2 }, status: { ...complete, ...status } };
    return stateOf("deployments.apps", deployment);
  };
  expect([{}, { observedGeneration: 1 }, { replicas: 3 }].map(state)).toEqual([
    "Available",
    "Progressing",
    "Progressing",
  ]);
});

test("conditions of any shape become text", () => {
  expect(
    conditionsOf({ status: { conditions: [null, { type: { a: 1 }, status: true }] } } as KubeObject),
  ).toMatchObject([{ type: '{"a":1}', status: "true" }]);
});

test("requests count sidecars, the largest init container and the overhead", () => {
  const container = (cpu: string, memory: string, restartPolicy?: string) => ({
    name: "c",
    restartPolicy,
    resources: { requests: { cpu, memory } },
  });
  const pod: Pod = {
    spec: {
      initContainers: [container("1", "1", "Always"), container("5", "1")],
      containers: [container("2", "10")],
      overhead: { cpu: "1" },
    },
  };
  expect(requestsOf(pod)).toEqual({ cpu: 7, memory: 11 });
});
