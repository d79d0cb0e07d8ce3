import { expect, test } from "vitest";
import { leaderName, mastersOf, seriesOf, tenuresOf, toleranceOf, verdictOf, withMemberNames } from "./controlPlane";
import type { ClusterStatus, ConsoleStatus, StoreMember, Takeover } from "./status";

const member = (id: string, role: StoreMember["role"], term = 2): StoreMember => ({
  endpoint: id,
  id,
  role,
  term,
  errors: [],
});

function status(members: StoreMember[], troubles: string[] = []): ClusterStatus {
  const placements = ["a", "b", "c"].map((id) => ({
    id,
    name: `master-${id}`,
    region: null,
    zone: null,
    role: "voter",
    up: members.some((one) => one.id === id),
  }));
  const topology = { members: placements, roundTrips: [], losses: [], warnings: [] };
  const leaders = [
    { lease: "kube-scheduler", holder: "master-b_1f", secondsSinceRenewal: 1, leaseDurationSeconds: 15 },
  ];
  const verdict: ClusterStatus["verdict"] = {
    state: troubles.length > 0 ? "Degraded" : "Healthy",
    summary: "",
    advice: [],
  };
  return {
    verdict,
    quorum: { state: "Held" },
    members,
    topology,
    troubles,
    leaders,
    apiServers: [],
    certificates: [],
    findings: [],
  };
}

const report = (rest: Partial<ConsoleStatus>): ConsoleStatus => ({
  status: null,
  error: null,
  time: 0,
  elections: [],
  traffic: [],
  processes: [],
  ...rest,
});

test("a member that does not respond keeps its name, and no further loss is survived", () => {
  const degraded = status(
    [member("a", "leader"), member("b", "follower"), { endpoint: "c", errors: ["refused"] }],
    ["c: refused"],
  );
  expect(mastersOf(report({ status: degraded }))).toMatchObject([
    { name: "master-a", state: "Leader", leases: [] },
    { name: "master-b", state: "Follower", leases: ["kube-scheduler"] },
    { name: "master-c", state: "Unreachable" },
  ]);
  expect(verdictOf(report({ status: degraded })).label).toBe("Degraded");
  expect(toleranceOf(degraded)?.label).toBe("No member");
});

function twoSites(takeoverNow: Takeover | null, displaced = ""): ClusterStatus {
  const names = ["a", "b"];
  const members = names.map((name) => ({
    id: name,
    name,
    region: name,
    zone: null,
    role: name === displaced ? "learner" : "voter",
    up: true,
    displaced: name === displaced,
  }));
  const losses = names.map((name) => ({
    kind: "region",
    name,
    members: [name],
    survives: false,
    survivesNow: false,
    takeoverNow,
  }));
  return {
    ...status([member("a", "leader")]),
    topology: { members, losses, equalSites: !displaced, roundTrips: [], warnings: [] },
  };
}

test("two sites survive the loss of either, until one has taken over", () => {
  expect(toleranceOf(twoSites("manual"))?.label).toBe("Either site");
  expect(toleranceOf(twoSites("lossy"))?.label).toBe("No member");
  const after = twoSites(null, "b");
  expect(toleranceOf(after)?.label).toBe("No margin");
  expect(mastersOf(report({ status: after })).map(({ state }) => state)).toEqual(["Leader", "Displaced"]);
});

test("a split is named, with the way to choose", () => {
  const split: ClusterStatus = {
    ...twoSites(null, "b"),
    quorum: { state: "Lost", split: true },
    verdict: { state: "Unavailable", summary: "split", advice: ["Choose."] },
  };
  expect(verdictOf(report({ status: split }))).toEqual({ label: "Split", tone: "bad", reason: "Split.\nChoose." });
});

test("a dead leader keeps its name in the timeline", () => {
  const names = new Map<string, string>();
  withMemberNames(report({ status: status([member("a", "leader")]) }), names);
  const later = withMemberNames(report({ status: status([{ endpoint: "a", errors: ["refused"] }]) }), names);
  expect(leaderName(later.status, "a")).toBe("master-a");
});

test("a leader of an old term does not count", () => {
  expect(toleranceOf(status([member("a", "leader", 1), member("b", "follower")]))?.label).toBe("No quorum");
});

test("a lost quorum is named, with its remedy", () => {
  const lost: ClusterStatus = {
    ...status([]),
    quorum: { state: "Lost" },
    verdict: { state: "Unavailable", summary: "no quorum", advice: ["Start a master."] },
  };
  expect(verdictOf({ status: lost })).toEqual({
    label: "No quorum",
    tone: "bad",
    reason: "No quorum.\nStart a master.",
  });
});

test("with all masters down their processes are still listed", () => {
  const processes = ["master-1", "node-1"].map((name) => ({ name, running: false, partitioned: false }));
  expect(mastersOf(report({ error: "refused", processes }))).toMatchObject([{ name: "master-1", state: "Down" }]);
});

test("a tenure ends where the next begins", () => {
  const elections = [1, 5].map((time) => ({ time, role: "store", leader: `m${time}`, term: time }));
  expect(tenuresOf(elections, 9).get("store")).toEqual([
    { leader: "m1", from: 1, to: 5 },
    { leader: "m5", from: 5, to: 9 },
  ]);
});

test("a pause in sampling is a gap in the plot", () => {
  const samples = [0, 1000, 60_000].map((time) => ({
    time,
    requestsPerSecond: 7,
    errorsPerSecond: 0,
    p50Seconds: null,
    p99Seconds: null,
  }));
  expect(seriesOf(samples, ["requestsPerSecond"])[1]).toEqual([7, 7, null, 7]);
});
