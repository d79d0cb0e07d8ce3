/** Counts nodes, pods and workloads by state, and derives the verdict on the whole cluster. */
import type { Row, Snapshot } from "./collection";
import type { Verdict } from "./controlPlane";
import { replicasOf, stateOf, toneOf, type Tone } from "./health";
import { conditionsOf, toText } from "./object";
import { plural } from "./quantity";

/** The state of one object. The tone `neutral` means that it is not meant to run, as a completed pod. */
export interface Finding {
  row: Row;
  state: string;
  tone: Tone;
  detail: string;
}

export const needsAttention = ({ tone }: Finding): boolean => tone !== "good" && tone !== "neutral";

/** Nodes and pods are read from the server's Tables, which are a fraction of the size of the objects. */
function cellReader({ columns }: Snapshot, name: string): (row: Row) => string {
  const index = columns.findIndex((column) => column.name === name);
  return ({ cells }) => toText(cells[index]);
}

export function nodeFindings(nodes: Snapshot): Finding[] {
  const status = cellReader(nodes, "Status");
  return nodes.rows.map((row) => {
    const [state, cordon] = status(row).split(",");
    if (state === "Ready") return { row, state: cordon ? "Cordoned" : state, tone: "good", detail: "" };
    return { row, state: state || "Unknown", tone: "bad", detail: cordon ? "cordoned" : "" };
  });
}

export function podFindings(pods: Snapshot, nodes: Finding[]): Finding[] {
  const down = new Set(nodes.filter(needsAttention).map(({ row }) => row.key));
  const statusOf = cellReader(pods, "Status");
  const readyOf = cellReader(pods, "Ready");
  const nodeOf = cellReader(pods, "Node");
  return pods.rows.map((row) => {
    const state = statusOf(row) || "Unknown";
    const node = nodeOf(row);
    const detail = node && node !== "<none>" ? `on ${node}` : "not scheduled";
    if (state === "Completed" || state === "Succeeded") return { row, state: "Completed", tone: "neutral", detail };
    // A node that is down cannot report that its containers have stopped.
    if (down.has(node)) return { row, state: "NodeNotReady", tone: "bad", detail };
    const [ready, containers] = readyOf(row).split("/");
    if (state === "Running" && ready !== containers) return { row, state: "Unready", tone: "warn", detail };
    const tone = toneOf(state);
    return { row, state, tone: tone === "neutral" ? "warn" : tone, detail };
  });
}

/** Of a Deployment, StatefulSet or DaemonSet. */
export function workloadFinding(resource: string, kind: string, row: Row): Finding {
  const object = { ...row.object, kind };
  const { ready, desired } = replicasOf(object);
  const detail = `${ready.toLocaleString("en")} of ${plural(desired, "pod")} ready`;
  const state = stateOf(resource, object);
  if (state === "Progressing" && ready === 0 && desired > 0) return { row, state: "Unavailable", tone: "bad", detail };
  return { row, state, tone: toneOf(state), detail };
}

export function jobFinding(row: Row): Finding {
  const state = stateOf("jobs.batch", row.object);
  const detail = conditionsOf(row.object).find(({ type }) => type === state)?.message ?? "";
  return { row, state, tone: state === "Suspended" ? "neutral" : toneOf(state), detail };
}

/** Lower is worse. */
export const SEVERITY: Record<Tone, number> = { bad: 0, warn: 1, busy: 2, good: 3, neutral: 4 };

export interface Tally {
  good: number;
  /** Without those that are not meant to run. */
  total: number;
  tone: Tone;
  /** `2 Pending, 7 Running`, the worst first. */
  states: string;
}

export function tally(findings: Finding[]): Tally {
  const counts = new Map<string, number>();
  const worstFirst = [...findings].sort((a, b) => SEVERITY[a.tone] - SEVERITY[b.tone]);
  for (const { state } of worstFirst) counts.set(state, (counts.get(state) ?? 0) + 1);
  return {
    good: findings.filter(({ tone }) => tone === "good").length,
    total: findings.filter(({ tone }) => tone !== "neutral").length,
    tone: worstFirst[0]?.tone ?? "neutral",
    states: [...counts].map(([state, count]) => `${count.toLocaleString("en")} ${state}`).join(", "),
  };
}

/** Undefined if all nodes are known to be ready. */
function nodesVerdict(nodes: Snapshot): Verdict | undefined {
  if (nodes.failure) return { label: "Nodes unknown", tone: "neutral" };
  if (!nodes.loaded) return { label: "Checking", tone: "neutral" };
  const { good, total } = tally(nodeFindings(nodes));
  if (total === 0) return { label: "No nodes", tone: "warn", reason: "The cluster has no nodes, so no pod can run." };
  if (good === 0) return { label: "Nodes down", tone: "bad", reason: "No node is ready." };
  if (good === total) return undefined;
  return { label: "Degraded", tone: "warn", reason: `${plural(total - good, "node is", "nodes are")} not ready.` };
}

/** The worse of the control plane and the nodes. It is `Healthy` only if both are known to be. */
export function clusterVerdict(controlPlane: Verdict, nodes: Snapshot): Verdict {
  const ofNodes = nodesVerdict(nodes);
  if (controlPlane.label === "Warning" && ofNodes?.label === "Degraded") return ofNodes;
  const isWorse = ofNodes && (controlPlane.tone === "good" || SEVERITY[ofNodes.tone] < SEVERITY[controlPlane.tone]);
  return isWorse ? ofNodes : controlPlane;
}
