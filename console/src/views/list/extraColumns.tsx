/** Columns that need a second source: usage for nodes, endpoints for Services. */
import type { Node, Service } from "kubernetes-types/core/v1";
import type { EndpointSlice } from "kubernetes-types/discovery/v1";
import { useMemo } from "react";
import { useUsage } from "../../api/queries";
import { useObjects, useWatch } from "../../api/useWatch";
import type { Row } from "../../core/collection";
import { endpointsByService } from "../../core/endpoints";
import { formatBytes, formatCpu } from "../../core/quantity";
import { ENDPOINT_SLICES } from "../../core/resource";
import { amountsOf, type Amounts } from "../../core/usage";
import { None, State } from "../../ui/Badge";
import type { Column } from "../../ui/DataTable";
import { Meter } from "../../ui/Meter";

export const AMOUNTS = [
  { name: "CPU", key: "cpu", format: formatCpu },
  { name: "Memory", key: "memory", format: formatBytes },
] as const;

function usageColumns(usage: Map<string, Amounts> | undefined, error: Error | null): Column<Row>[] {
  return AMOUNTS.map(({ name, key, format }) => {
    const total = (row: Row) => amountsOf((row.object as Node).status?.allocatable)[key];
    const used = (row: Row) => (error ? undefined : usage?.get(row.key)?.[key]);
    return {
      name,
      width: key === "cpu" ? 160 : 220,
      description: "Used and allocatable",
      value: (row) => (used(row) ?? NaN) / total(row),
      render: (row) => {
        const value = used(row);
        if (value !== undefined) return <Meter label={name} value={value} total={total(row)} format={format} />;
        return (
          <span title={error?.message ?? "The node reports no metrics."}>
            <None>{`${error ? "unknown" : "no metrics"} / ${format(total(row))}`}</None>
          </span>
        );
      },
    };
  });
}

function endpointsColumn(slices: EndpointSlice[], unknown: string | undefined): Column<Row> {
  const services = endpointsByService(slices);
  const ready = (row: Row) => services.get(row.key)?.filter(({ state }) => state === "Ready").length ?? 0;
  return {
    name: "Endpoints",
    width: 130,
    value: ready,
    render: (row) => {
      const total = services.get(row.key)?.length ?? 0;
      if (unknown) return <None>{unknown}</None>;
      if ((row.object as Service).spec?.type === "ExternalName") return <None />;
      const tone = ready(row) === 0 ? "warn" : ready(row) < total ? "busy" : "good";
      return <State tone={tone} state={total === 0 ? "none" : `${ready(row)}/${total} ready`} />;
    },
  };
}

/** The resources whose extra columns read more than an object's metadata. */
export const needsWholeObjects = (resource: string): boolean => ["nodes", "services", "events"].includes(resource);

export function useExtraColumns(resource: string, namespace: string | undefined): Column<Row>[] {
  const { data: usage, error } = useUsage(resource === "nodes" ? { plural: "nodes" } : undefined);
  const snapshot = useWatch<EndpointSlice>(
    resource === "services" ? { resource: ENDPOINT_SLICES, namespace } : undefined,
  );
  const slices = useObjects(snapshot);
  const unknown = snapshot.failure ? "unknown" : snapshot.loaded ? undefined : "…";
  return useMemo(() => {
    if (resource === "nodes") return usageColumns(usage, error);
    return resource === "services" ? [endpointsColumn(slices, unknown)] : [];
  }, [resource, usage, error, slices, unknown]);
}
