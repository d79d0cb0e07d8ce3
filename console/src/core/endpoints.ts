/** The endpoints of Services, from their EndpointSlices. */
import type { ObjectReference } from "kubernetes-types/core/v1";
import type { EndpointSlice } from "kubernetes-types/discovery/v1";

export const SERVICE_NAME_LABEL = "kubernetes.io/service-name";

export interface ServiceEndpoint {
  key: string;
  address: string;
  ports: string;
  state: "Ready" | "NotReady" | "Terminating";
  target: ObjectReference | undefined;
  node: string | undefined;
}

/** Endpoints by `namespace/name` of their Service. An address that is in two slices counts once. */
export function endpointsByService(slices: EndpointSlice[]): Map<string, ServiceEndpoint[]> {
  const services = new Map<string, Map<string, ServiceEndpoint>>();
  for (const slice of slices) {
    const service = `${slice.metadata?.namespace ?? ""}/${slice.metadata?.labels?.[SERVICE_NAME_LABEL] ?? ""}`;
    const found = services.get(service) ?? new Map<string, ServiceEndpoint>();
    services.set(service, found);
    const ports = (slice.ports ?? []).map(({ port, protocol }) => `${port ?? "*"}/${protocol ?? "TCP"}`).join(", ");
    // The server sends null for a slice without endpoints.
    for (const { addresses, conditions, targetRef, nodeName } of Array.isArray(slice.endpoints)
      ? slice.endpoints
      : []) {
      const address = addresses[0] ?? "";
      const state = conditions?.terminating ? "Terminating" : conditions?.ready === false ? "NotReady" : "Ready";
      const key = `${address} ${ports}`;
      found.set(key, { key, address, ports, state, target: targetRef, node: nodeName });
    }
  }
  return new Map([...services].map(([service, found]) => [service, [...found.values()]]));
}
