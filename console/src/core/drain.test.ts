import type { Pod } from "kubernetes-types/core/v1";
import { expect, test } from "vitest";
import { planDrain } from "./drain";

function pod(kind?: string, rest: Pod = {}): Pod {
  const ownerReferences = kind ? [{ apiVersion: "apps/v1", kind, name: "owner", uid: "1", controller: true }] : [];
  return { metadata: { namespace: "ns", name: "pod", ownerReferences }, ...rest };
}

const EMPTY_DIR = { spec: { containers: [], volumes: [{ name: "scratch", emptyDir: {} }] } };

function actions(pods: Pod[], options = {}, daemonSets = ["ns/owner"]): string[] {
  return planDrain(pods, new Set(daemonSets), { force: false, deleteEmptyDirData: false, ...options }).map(
    ({ action }) => action,
  );
}

test("pods of DaemonSets and static pods stay", () => {
  const mirror = { metadata: { annotations: { "kubernetes.io/config.mirror": "" } } };
  expect(actions([pod("ReplicaSet"), pod("DaemonSet", EMPTY_DIR), mirror])).toEqual(["evict", "skip", "skip"]);
});

test("each risk needs its own consent", () => {
  const pods = [pod(), pod("ReplicaSet", EMPTY_DIR), pod(undefined, EMPTY_DIR)];
  expect(actions(pods)).toEqual(["block", "block", "block"]);
  expect(actions(pods, { force: true })).toEqual(["evict", "block", "block"]);
  expect(actions(pods, { deleteEmptyDirData: true })).toEqual(["block", "evict", "block"]);
  expect(actions(pods, { force: true, deleteEmptyDirData: true })).toEqual(["evict", "evict", "evict"]);
});

test("a pod whose DaemonSet is gone needs force", () => {
  expect(actions([pod("DaemonSet")], {}, [])).toEqual(["block"]);
  expect(actions([pod("DaemonSet")], { force: true }, [])).toEqual(["evict"]);
});

test("finished pods are always evicted", () => {
  expect(actions([pod(undefined, { ...EMPTY_DIR, status: { phase: "Failed" } })])).toEqual(["evict"]);
});
