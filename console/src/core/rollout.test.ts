import { assert, expect, test } from "vitest";
import { restartPatch, revisionsOf, rollbackPatch } from "./rollout";

const REVISION = "deployment.kubernetes.io/revision";
const owned = (uid: string) => [{ apiVersion: "apps/v1", kind: "Deployment", name: "web", uid }];
const template = (image: string, labels = {}) => ({
  metadata: { labels },
  spec: { containers: [{ name: "main", image }] },
});

const deployment = {
  kind: "Deployment",
  metadata: { uid: "own", annotations: { [REVISION]: "10", note: "new" } },
  spec: { template: template("new") },
};

const replicaSet = (revision: string, image: string, owner = "own") => ({
  metadata: { ownerReferences: owned(owner), annotations: { [REVISION]: revision, note: image } },
  spec: { template: template(image, { "pod-template-hash": "abc" }) },
});

test("revisions are the workload's own, newest first", () => {
  const revisions = revisionsOf(deployment, [
    replicaSet("9", "old"),
    replicaSet("11", "x", "other"),
    replicaSet("10", "new"),
  ]);
  expect(revisions).toMatchObject([
    { number: 10, isCurrent: true },
    { number: 9, isCurrent: false },
  ]);
});

test("a rollback restores the template without its hash, and the annotations without the revision", () => {
  const [old] = revisionsOf(deployment, [replicaSet("9", "old")]);
  assert(old);
  expect(rollbackPatch(deployment, old).body).toEqual([
    { op: "replace", path: "/spec/template", value: template("old") },
    { op: "add", path: "/metadata/annotations", value: { [REVISION]: "10", note: "old" } },
  ]);
  const paused = { ...deployment, spec: { paused: true } };
  expect(() => rollbackPatch(paused, old)).toThrow("paused");
  expect(() => restartPatch(paused, new Date())).toThrow("paused");
});

test("a StatefulSet goes back by the patch in its ControllerRevision", () => {
  const statefulSet = { ...deployment, kind: "StatefulSet" };
  const data = { spec: { template: { $patch: "replace", ...template("new") } } };
  const source = { metadata: { ownerReferences: owned("own") }, revision: 3, data };
  const [revision] = revisionsOf(statefulSet, [source]);
  assert(revision);
  expect(revision).toMatchObject({ number: 3, isCurrent: true });
  expect(rollbackPatch(statefulSet, revision)).toEqual({ type: "strategic-merge", body: data });
});

test("a restart sets kubectl's annotation", () => {
  const annotations = { "kubectl.kubernetes.io/restartedAt": "1970-01-01T00:00:01Z" };
  expect(restartPatch(deployment, new Date(1500)).body).toEqual({ spec: { template: { metadata: { annotations } } } });
});
