/** Joins the parts of the status document into masters, a verdict and timelines. */
import type { Tone } from "./health";
import { plural } from "./quantity";
import type {
  ClusterStatus,
  ConsoleStatus,
  DevProcess,
  Election,
  StoreMember,
  Takeover,
  Topology,
  TrafficSample,
} from "./status";

export interface Master {
  name: string;
  region: string;
  zone: string;
  /** `Leader`, `Follower`, `Witness`, `Down` and so on. */
  state: string;
  tone: Tone;
  /** Absent if it does not respond, or is a witness. */
  member?: StoreMember;
  process?: DevProcess;
  /** The Leases that it holds. */
  leases: string[];
}

const ROLES: Record<string, string> = {
  store: "Store",
  "kube-controller-manager": "Controllers",
  "kube-scheduler": "Scheduler",
  "cloud-controller-manager": "Cloud controllers",
  "trireme-manifests": "Manifests",
};

export const roleName = (role: string): string => ROLES[role] ?? role;

/** A Lease holder is a name and a random suffix. */
export const holderName = (holder: string): string => holder.replace(/_[^_]*$/, "");

/** Names the members. One that does not respond has only an endpoint, so `names` remembers its name by that. */
export function withMemberNames(report: ConsoleStatus, names: Map<string, string>): ConsoleStatus {
  const { status } = report;
  if (!status) return report;
  for (const { id, endpoint } of status.members) {
    const name = status.topology?.members.find((member) => member.id === id)?.name;
    if (name) names.set(endpoint, name);
  }
  const members = status.members.map((member) => ({ ...member, name: names.get(member.endpoint) }));
  return { ...report, status: { ...status, members } };
}

/** The name of the member with this endpoint; any other text is taken for a Lease holder. */
export function leaderName(status: ClusterStatus | null, leader: string): string {
  return status?.members.find(({ endpoint }) => endpoint === leader)?.name ?? holderName(leader);
}

/** A leader that was cut off may not know yet that it has a successor. */
export function storeLeader({ members }: ClusterStatus): StoreMember | undefined {
  const term = Math.max(...members.map((member) => member.term ?? 0));
  return members.find((member) => member.role === "leader" && member.term === term);
}

type Placement = Topology["members"][number];

function stateOf(member?: StoreMember, process?: DevProcess, placement?: Placement): [string, Tone] {
  if (process && !process.running) return ["Down", "bad"];
  if (process?.partitioned) return ["Partitioned", "warn"];
  if (placement?.displaced) return ["Displaced", placement.up ? "warn" : "bad"];
  if (placement?.role === "witness" && placement.up) return ["Witness", "neutral"];
  if (!member?.role) return member || placement ? ["Unreachable", "bad"] : ["Running", "neutral"];
  if (member.errors.length > 0) return ["Unhealthy", "warn"];
  return member.role === "leader"
    ? ["Leader", "good"]
    : [member.role === "learner" ? "Learner" : "Follower", "neutral"];
}

export function mastersOf({ status, processes }: ConsoleStatus): Master[] {
  const placements = status?.topology?.members ?? [];
  const members = status?.members ?? [];
  const leases =
    status?.leaders.filter((lease) => (lease.secondsSinceRenewal ?? Infinity) <= (lease.leaseDurationSeconds ?? 0)) ??
    [];
  const master = (name: string, member?: StoreMember, placement?: Placement): Master => {
    const process = processes.find((candidate) => candidate.name === name);
    const [state, tone] = stateOf(member, process, placement);
    return {
      name,
      region: placement?.region ?? process?.region ?? "",
      zone: placement?.zone ?? "",
      state,
      tone,
      member: member?.role ? member : undefined,
      process,
      leases: leases.filter(({ holder = "" }) => holderName(holder) === name).map(({ lease }) => lease),
    };
  };
  const masters =
    placements.length > 0
      ? placements.map((placement) =>
          master(
            placement.name,
            members.find(({ id }) => id === placement.id),
            placement,
          ),
        )
      : members
          .filter(({ role }) => role ?? processes.length === 0)
          .map((member) => master(member.name ?? member.endpoint, member));
  // Without a response from any member, the processes are still there to be started.
  const unlisted = processes.filter(
    ({ name }) => !name.startsWith("node-") && !masters.some((known) => known.name === name),
  );
  return [...masters, ...unlisted.map(({ name }) => master(name))].sort((a, b) =>
    a.name.localeCompare(b.name, "en", { numeric: true }),
  );
}

export interface Verdict {
  label: string;
  tone: Tone;
  reason?: string;
}

/** Of the control plane alone. */
export function verdictOf({ status, error }: Partial<ConsoleStatus> = {}): Verdict {
  if (!status) return error ? { label: "Unreachable", tone: "bad" } : { label: "Checking", tone: "neutral" };
  const { state, summary, advice } = status.verdict;
  const isLimited = status.findings.some(({ code }) => code === "hidden");
  if (state === "Healthy" && isLimited) return { label: "Limited access", tone: "neutral" };
  if (state === "Healthy") return { label: state, tone: "good" };
  if (state === "Warning") return { label: state, tone: "warn", reason: advice.join("\n") };
  if (state === "Degraded") return { label: state, tone: "warn" };
  const reason = [`${summary.charAt(0).toUpperCase()}${summary.slice(1)}.`, ...advice].join("\n");
  if (status.quorum.split) return { label: "Split", tone: "bad", reason };
  return { label: status.quorum.state === "Lost" ? "No quorum" : state, tone: "bad", reason };
}

/** The takeover that keeps every write whichever of two sites is lost, if there is one. */
export function eitherSiteTakeover(
  { equalSites, losses }: Topology,
  when: "takeover" | "takeoverNow",
): Takeover | null {
  const takeovers = losses.filter(({ survives }) => !survives).map((loss) => loss[when]);
  if (!equalSites || takeovers.some((takeover) => !takeover || takeover === "lossy")) return null;
  return takeovers.includes("manual") ? "manual" : "automatic";
}

/** How many more members may fail. Undefined without access to the store. */
export function toleranceOf(status: ClusterStatus): Verdict | undefined {
  if (status.members.length === 0) return undefined;
  if (status.quorum.split) return { label: "Split", tone: "bad" };
  if (!storeLeader(status)) return { label: "No quorum", tone: "bad" };
  const { topology, members } = status;
  if (topology?.members.some(({ displaced }) => displaced))
    return { label: "No margin", tone: "warn", reason: "until the displaced members are back" };
  if (topology && eitherSiteTakeover(topology, "takeoverNow"))
    return { label: "Either site", tone: "good", reason: "after a takeover" };
  const voters = topology
    ? topology.members.filter(({ role }) => role !== "learner").map(({ up }) => up)
    : members.filter(({ role }) => role !== "learner").map(({ errors }) => errors.length === 0);
  const spare = voters.filter(Boolean).length - (Math.floor(voters.length / 2) + 1);
  return spare > 0 ? { label: plural(spare, "member"), tone: "good" } : { label: "No member", tone: "warn" };
}

/** Milliseconds between two members; null if they are not connected, undefined if neither has measured. */
export function roundTrip({ roundTrips }: Topology, a: string, b: string): number | null | undefined {
  const trip =
    roundTrips.find(({ from, to }) => from === a && to === b) ??
    roundTrips.find(({ from, to }) => from === b && to === a);
  return trip && (trip.connected ? (trip.milliseconds ?? undefined) : null);
}

export interface Tenure {
  leader: string | null;
  from: number;
  to: number;
}

/** For each role, who held it from when to when. */
export function tenuresOf(elections: Election[], now: number): Map<string, Tenure[]> {
  const roles = new Map<string, Tenure[]>();
  for (const { role, leader, time } of [...elections].sort((a, b) => a.time - b.time)) {
    const tenures = roles.get(role) ?? [];
    const last = tenures.at(-1);
    if (last) last.to = time;
    roles.set(role, [...tenures, { leader, from: time, to: now }]);
  }
  return roles;
}

/** Nothing is sampled while no page is open. */
const GAP_MS = 10_000;

/** The times, and one array for each field. A pause in sampling becomes a gap. */
export function seriesOf(
  samples: TrafficSample[],
  fields: (keyof TrafficSample)[],
): [number[], ...(number | null)[][]] {
  const points = samples.flatMap((sample, index): (Partial<TrafficSample> & { time: number })[] =>
    sample.time - (samples[index - 1]?.time ?? sample.time) > GAP_MS ? [{ time: sample.time - 1 }, sample] : [sample],
  );
  return [points.map(({ time }) => time), ...fields.map((field) => points.map((point) => point[field] ?? null))];
}
