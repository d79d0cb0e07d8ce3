/** The lists behind the overview. */
import { useMemo } from "react";
import { useNodes } from "../../api/useHealth";
import { useWatch } from "../../api/useWatch";
import type { Snapshot } from "../../core/collection";
import { groupOf } from "../../core/object";
import { jobFinding, nodeFindings, podFindings, workloadFinding, type Finding } from "../../core/overview";
import { PODS } from "../../core/resource";

export interface Section {
  /** The ID of the resource. */
  id: string;
  kind: string;
  snapshot: Snapshot;
  findings: Finding[];
}

function useWorkloads(apiVersion: string, kind: string, namespace: string | undefined): Section {
  const plural = `${kind.toLowerCase()}s`;
  const id = `${plural}.${groupOf(apiVersion)}`;
  const snapshot = useWatch({ resource: { apiVersion, plural }, namespace });
  return useMemo(() => {
    const findings = snapshot.rows.map((row) => (kind === "Job" ? jobFinding(row) : workloadFinding(id, kind, row)));
    return { id, kind, snapshot, findings };
  }, [id, kind, snapshot]);
}

/** Causes come before their effects: nodes, workloads, pods. */
export function useSections(namespace: string | undefined): Section[] {
  const nodes = useNodes();
  const pods = useWatch({ resource: PODS, namespace, table: "Metadata" });
  const ofNodes = useMemo(() => nodeFindings(nodes), [nodes]);
  const ofPods = useMemo(() => podFindings(pods, ofNodes), [pods, ofNodes]);
  const deployments = useWorkloads("apps/v1", "Deployment", namespace);
  const statefulSets = useWorkloads("apps/v1", "StatefulSet", namespace);
  const daemonSets = useWorkloads("apps/v1", "DaemonSet", namespace);
  const jobs = useWorkloads("batch/v1", "Job", namespace);
  return useMemo(
    () => [
      { id: "nodes", kind: "Node", snapshot: nodes, findings: ofNodes },
      deployments,
      statefulSets,
      daemonSets,
      jobs,
      { id: "pods", kind: "Pod", snapshot: pods, findings: ofPods },
    ],
    [nodes, ofNodes, deployments, statefulSets, daemonSets, jobs, pods, ofPods],
  );
}
