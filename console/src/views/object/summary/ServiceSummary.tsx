import type { Service } from "kubernetes-types/core/v1";
import type { EndpointSlice } from "kubernetes-types/discovery/v1";
import { useState, type ReactNode } from "react";
import { useObjects, useWatch } from "../../../api/useWatch";
import { endpointsByService, SERVICE_NAME_LABEL, type ServiceEndpoint } from "../../../core/endpoints";
import { keyOf, nameOf } from "../../../core/object";
import { ENDPOINT_SLICES } from "../../../core/resource";
import type { Sort } from "../../../core/rows";
import { formatSelector } from "../../../core/selector";
import { State } from "../../../ui/Badge";
import { Card, Facts } from "../../../ui/Card";
import { DataTable, type Column } from "../../../ui/DataTable";
import { ObjectLink } from "../../../ui/ObjectLink";
import { Empty, Watched } from "../../../ui/States";
import type { Subject } from "../../subject";
import { Selector } from "./WorkloadSummary";

const COLUMNS: Column<ServiceEndpoint>[] = [
  { name: "Address", value: ({ address }) => address },
  { name: "State", value: ({ state }) => state, render: ({ state }) => <State state={state} /> },
  { name: "Ports", value: ({ ports }) => ports },
  { name: "Target", value: ({ target }) => target?.name, render: ({ target }) => <ObjectLink {...target} /> },
  { name: "Node", value: ({ node }) => node, render: ({ node }) => <ObjectLink kind="Node" name={node} /> },
];

export function ServiceSummary({ object }: Subject): ReactNode {
  const { metadata, spec, status } = object as Service;
  const snapshot = useWatch<EndpointSlice>({
    resource: ENDPOINT_SLICES,
    namespace: metadata?.namespace,
    labels: `${SERVICE_NAME_LABEL}=${nameOf(object)}`,
  });
  const endpoints = endpointsByService(useObjects(snapshot)).get(keyOf(object)) ?? [];
  const [sort, setSort] = useState<Sort>();
  const external = [
    ...(spec?.externalIPs ?? []),
    ...(status?.loadBalancer?.ingress?.map(({ ip, hostname }) => ip ?? hostname) ?? []),
  ];
  const ports = spec?.ports?.map(({ name, port, protocol, targetPort, nodePort }) => (
    <div key={name ?? ""}>
      {port}/{protocol} → {targetPort} {nodePort && <span className="muted">node port {nodePort}</span>}
    </div>
  ));
  return (
    <>
      <Card title="Service">
        <Facts
          facts={[
            ["Type", spec?.type],
            ["Cluster IP", spec?.clusterIPs?.join(", ")],
            ["External", spec?.externalName ?? external.join(", ")],
            ["Ports", ports],
            ["Selector", formatSelector(spec?.selector) && <Selector object={object} />],
            ["Session affinity", spec?.sessionAffinity],
          ]}
        />
      </Card>
      {spec?.type !== "ExternalName" && (
        <Card title="Endpoints" flush>
          <Watched snapshot={snapshot}>
            {endpoints.length > 0 ? (
              <DataTable label="Endpoints" rows={endpoints} columns={COLUMNS} sort={sort} onSort={setSort} />
            ) : (
              <Empty title="No endpoints">
                <p>
                  {spec?.selector
                    ? "No pod with an address matches the selector."
                    : "The Service has no selector and no EndpointSlice."}
                </p>
              </Empty>
            )}
          </Watched>
        </Card>
      )}
    </>
  );
}
