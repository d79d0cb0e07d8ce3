/** API resources, as discovery describes them, and the paths of their objects. */
import { searchRows } from "./rows";

export interface Resource {
  /** `pods`, `deployments.apps`: the name in URLs of the console, and for kubectl. */
  id: string;
  apiVersion: string;
  group: string;
  plural: string;
  kind: string;
  namespaced: boolean;
  verbs: string[];
  shortNames: string[];
  subresources: string[];
}

/** Enough of a resource to build paths. */
export type ResourcePath = Pick<Resource, "apiVersion" | "plural">;

export const PODS: ResourcePath = { apiVersion: "v1", plural: "pods" };
export const NODES: ResourcePath = { apiVersion: "v1", plural: "nodes" };
export const EVENTS: ResourcePath = { apiVersion: "v1", plural: "events" };
export const NAMESPACES: ResourcePath = { apiVersion: "v1", plural: "namespaces" };
export const JOBS: ResourcePath = { apiVersion: "batch/v1", plural: "jobs" };
export const REPLICA_SETS: ResourcePath = { apiVersion: "apps/v1", plural: "replicasets" };
export const DAEMON_SETS: ResourcePath = { apiVersion: "apps/v1", plural: "daemonsets" };
export const CONTROLLER_REVISIONS: ResourcePath = { apiVersion: "apps/v1", plural: "controllerrevisions" };
export const DISRUPTION_BUDGETS: ResourcePath = { apiVersion: "policy/v1", plural: "poddisruptionbudgets" };
export const ENDPOINT_SLICES: ResourcePath = { apiVersion: "discovery.k8s.io/v1", plural: "endpointslices" };

/** apidiscovery.k8s.io/v2. Versions are in order of preference. */
export interface DiscoveryList {
  items?: {
    metadata?: { name?: string };
    versions?: {
      version: string;
      freshness?: string;
      resources?: {
        resource: string;
        responseKind?: { kind?: string };
        scope?: string;
        verbs?: string[];
        shortNames?: string[];
        subresources?: { subresource: string }[];
      }[];
    }[];
  }[];
}

export interface Catalog {
  /** Every listable resource, in its preferred version. */
  resources: Resource[];
  /** API versions whose server does not respond, so that their resources may be missing. */
  unavailable: string[];
}

export function parseDiscovery(lists: DiscoveryList[]): Catalog {
  const resources = new Map<string, Resource>();
  const unavailable: string[] = [];
  for (const { metadata, versions = [] } of lists.flatMap((list) => list.items ?? [])) {
    const group = metadata?.name ?? "";
    for (const version of versions) {
      const apiVersion = group ? `${group}/${version.version}` : version.version;
      if (version.freshness === "Stale") unavailable.push(apiVersion);
      for (const found of version.resources ?? []) {
        const id = group ? `${found.resource}.${group}` : found.resource;
        if (resources.has(id) || !found.verbs?.includes("list")) continue;
        resources.set(id, {
          id,
          apiVersion,
          group,
          plural: found.resource,
          kind: found.responseKind?.kind ?? found.resource,
          namespaced: found.scope === "Namespaced",
          verbs: found.verbs,
          shortNames: found.shortNames ?? [],
          subresources: found.subresources?.map(({ subresource }) => subresource) ?? [],
        });
      }
    }
  }
  return { resources: [...resources.values()], unavailable };
}

/** The plural with the capitals of the kind: `NetworkPolicies`. */
export function titleOf({ kind, plural }: Pick<Resource, "kind" | "plural">): string {
  let shared = 0;
  while (shared < kind.length && kind[shared]?.toLowerCase() === plural[shared]) shared++;
  return shared < kind.length - 1 ? kind : kind.slice(0, shared) + plural.slice(shared);
}

export function apiPath({ apiVersion, plural }: ResourcePath, namespace?: string, name?: string): string {
  const root = apiVersion.includes("/") ? "/apis" : "/api";
  const scope = namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "";
  return `${root}/${apiVersion}${scope}/${plural}${name ? `/${encodeURIComponent(name)}` : ""}`;
}

/** Appends the parameters that have a value. */
export function withQuery(path: string, parameters: Record<string, string | number | boolean | undefined>): string {
  const query = new URLSearchParams();
  for (const [key, value] of Object.entries(parameters)) {
    if (value !== undefined && value !== "" && value !== false) query.set(key, String(value));
  }
  return query.size > 0 ? `${path}?${query.toString()}` : path;
}

/** The resources that match a query. An exact short name or a matching beginning comes first. */
export function searchResources(resources: Resource[], query: string): Resource[] {
  const word = query.trim().toLowerCase();
  const rank = ({ plural, shortNames }: Resource) => (shortNames.includes(word) ? 0 : plural.startsWith(word) ? 1 : 2);
  const found = searchRows(resources, query, ({ id, kind, shortNames }) => `${id} ${kind} ${shortNames.join(" ")}`);
  return found.sort((a, b) => rank(a) - rank(b));
}
