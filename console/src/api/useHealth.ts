/** The state of the nodes, and the verdict that every page shows. */
import { useMemo } from "react";
import type { Snapshot } from "../core/collection";
import { verdictOf, type Verdict } from "../core/controlPlane";
import { Failure } from "../core/failure";
import { clusterVerdict } from "../core/overview";
import { NODES } from "../core/resource";
import { LOADING } from "./informer";
import { useDenial, useStatus } from "./queries";
import { useWatch } from "./useWatch";

/** Every page follows the nodes, so a forbidden list is not polled: that would fill the audit log. */
export function useNodes(): Snapshot {
  const denial = useDenial({ verb: "list", group: "", resource: "nodes" });
  const nodes = useWatch(denial ? undefined : { resource: NODES, table: "Metadata" });
  return useMemo(() => (denial ? { ...LOADING, failure: new Failure(403, denial) } : nodes), [denial, nodes]);
}

export function useHealth(): { controlPlane: Verdict; cluster: Verdict } {
  const { data, error } = useStatus(5000);
  const nodes = useNodes();
  return useMemo(() => {
    const controlPlane: Verdict = error ? { label: "Disconnected", tone: "bad" } : verdictOf(data);
    return { controlPlane, cluster: clusterVerdict(controlPlane, nodes) };
  }, [data, error, nodes]);
}
