import { expect, test } from "vitest";
import type { Row, Snapshot } from "./collection";
import type { Verdict } from "./controlPlane";
import { Failure } from "./failure";
import { clusterVerdict, jobFinding, nodeFindings, podFindings, tally, workloadFinding } from "./overview";

const table = (names: string[], rows: unknown[][]): Snapshot => ({
  columns: names.map((name) => ({ name })),
  rows: rows.map((cells, index) => ({ key: `n${index}`, object: {}, cells })),
  loaded: true,
});
const nodes = (...states: unknown[]) =>
  table(
    ["Status"],
    states.map((state) => [state]),
  );
const row = (object: object): Row => ({ key: "a", object, cells: [] });

test.each([
  ["Healthy", nodes("Ready", "Ready,SchedulingDisabled")],
  ["Degraded", nodes("Ready", "NotReady,SchedulingDisabled")],
  ["Nodes down", nodes("NotReady", "Unknown", null)],
  ["No nodes", nodes()],
  ["Checking", { ...nodes("Ready"), loaded: false }],
  ["Nodes unknown", { ...nodes("Ready"), failure: new Failure(503, "stale") }],
])("the nodes make a healthy control plane %s", (label, snapshot) => {
  expect(clusterVerdict({ label: "Healthy", tone: "good" }, snapshot).label).toBe(label);
});

test("a warning does not hide nodes that are down", () => {
  expect(clusterVerdict({ label: "Warning", tone: "warn" }, nodes("Ready", "NotReady")).label).toBe("Degraded");
});

test("the worse part decides, and the control plane in a tie", () => {
  const degraded: Verdict = { label: "Degraded", tone: "warn" };
  const lost: Verdict = { label: "No quorum", tone: "bad" };
  expect(clusterVerdict(degraded, nodes("NotReady")).label).toBe("Nodes down");
  expect(clusterVerdict(degraded, { ...nodes(), loaded: false })).toBe(degraded);
  expect(clusterVerdict(lost, nodes("NotReady"))).toBe(lost);
});

test("a pod is ready only with all its containers, a known state and a ready node", () => {
  const pods = table(
    ["Ready", "Status", "Node"],
    [
      ["2/2", "Running", "n0"],
      ["1/2", "Running", "n0"],
      ["1/1", "Running", "n1"],
      ["0/1", "Completed", "n1"],
      ["0/1", "OutOfcpu", "n0"],
      [],
    ],
  );
  expect(tally(podFindings(pods, nodeFindings(nodes("Ready", "NotReady"))))).toEqual({
    good: 1,
    total: 5,
    tone: "bad",
    states: "1 NodeNotReady, 1 Unready, 1 OutOfcpu, 1 Unknown, 1 Running, 1 Completed",
  });
});

test.each([
  [2, 2, "good"],
  [2, 1, "busy"],
  [2, 0, "bad"],
  [0, 0, "neutral"],
])("a DaemonSet of %i pods with %i ready is %s", (count, numberReady, tone) => {
  const status = {
    desiredNumberScheduled: count,
    currentNumberScheduled: count,
    updatedNumberScheduled: count,
    numberReady,
  };
  expect(workloadFinding("daemonsets.apps", "DaemonSet", row({ status })).tone).toBe(tone);
});

test("a Job without a ready pod is not running", () => {
  const failed = { conditions: [{ type: "Failed", status: "True", message: "backoff limit" }] };
  expect([{ ready: 1 }, { active: 1, ready: 0 }, failed].map((status) => jobFinding(row({ status })))).toMatchObject([
    { state: "Running" },
    { state: "Pending" },
    { tone: "bad", detail: "backoff limit" },
  ]);
});
