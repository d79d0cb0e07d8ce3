/** Data that is fetched or polled rather than watched. */
import { QueryClient, useQuery, type UseQueryResult } from "@tanstack/react-query";
import type { SelfSubjectReview } from "kubernetes-types/authentication/v1";
import type { SelfSubjectAccessReview } from "kubernetes-types/authorization/v1";
import { withMemberNames } from "../core/controlPlane";
import { Failure } from "../core/failure";
import { groupOf, keyOf } from "../core/object";
import { apiPath, parseDiscovery, withQuery, type Catalog, type DiscoveryList, type Resource } from "../core/resource";
import type { ConsoleStatus } from "../core/status";
import { backoff } from "../core/time";
import { usageOf, type Amounts, type Metrics } from "../core/usage";
import { CONSISTENT_TIMEOUT_MS, kube, request } from "./http";

export const queryClient = new QueryClient({
  defaultOptions: {
    // The server is on loopback, so the browser's idea of being offline does not matter.
    queries: {
      networkMode: "always",
      retry: (failures, error) => failures < 2 && Failure.from(error).isTransient,
      retryDelay: (failures) => backoff(failures + 1),
    },
    mutations: { networkMode: "always" },
  },
});

const RETRY_INTERVAL_MS = 5000;

/** Polls slowly, and sooner after a failure. */
const every =
  (milliseconds: number) =>
  ({ state }: { state: { error: Error | null } }) =>
    state.error ? RETRY_INTERVAL_MS : milliseconds;

export interface Info {
  version: string;
  server: string;
  namespace: string | null;
  dev: boolean;
}

export function useInfo(): UseQueryResult<Info> {
  return useQuery({
    queryKey: ["info"],
    queryFn: ({ signal }) => request<Info>("/console/info", { signal }),
    refetchInterval: every(60_000),
  });
}

const memberNames = new Map<string, string>();

export function useStatus(interval: number): UseQueryResult<ConsoleStatus> {
  return useQuery({
    queryKey: ["status"],
    queryFn: async ({ signal }) =>
      withMemberNames(await request<ConsoleStatus>("/console/status", { signal }), memberNames),
    refetchInterval: every(interval),
  });
}

export function useUserName(): string | undefined {
  const body = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };
  const { data } = useQuery({
    queryKey: ["user"],
    queryFn: ({ signal }) => kube<SelfSubjectReview>(`/apis/${body.apiVersion}/selfsubjectreviews`, { body, signal }),
    refetchInterval: every(600_000),
  });
  return data?.status?.userInfo?.username;
}

const DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/** Without a quorum, a master serves discovery only from its cache. */
async function discover(path: string): Promise<DiscoveryList> {
  try {
    return await kube(path, { accept: DISCOVERY, timeoutMs: CONSISTENT_TIMEOUT_MS });
  } catch (error) {
    if (!Failure.from(error).isTransient) throw error;
    return kube(withQuery(path, { resourceVersion: "0" }), { accept: DISCOVERY });
  }
}

export const catalogQuery = {
  queryKey: ["catalog"],
  queryFn: async (): Promise<Catalog> => parseDiscovery(await Promise.all(["/api", "/apis"].map(discover))),
};

export function useCatalog(): UseQueryResult<Catalog> {
  return useQuery({ ...catalogQuery, staleTime: 10_000, refetchInterval: every(60_000) });
}

export function findKind(catalog: Catalog | undefined, apiVersion = "", kind = ""): Resource | undefined {
  return catalog?.resources.find((resource) => resource.kind === kind && resource.group === groupOf(apiVersion));
}

export interface Permission {
  verb: string;
  group: string;
  resource: string;
  subresource?: string;
  namespace?: string;
  name?: string;
}

/** Why the user may not do something. Undefined if they may, or if that is unknown: the server decides anyway. */
export function useDenial(permission: Permission): string | undefined {
  const body = {
    apiVersion: "authorization.k8s.io/v1",
    kind: "SelfSubjectAccessReview",
    spec: { resourceAttributes: permission },
  };
  const { data } = useQuery({
    queryKey: ["permission", permission],
    queryFn: ({ signal }) =>
      kube<SelfSubjectAccessReview>(`/apis/${body.apiVersion}/selfsubjectaccessreviews`, { body, signal }),
    staleTime: 30_000,
  });
  const { verb, resource, subresource, namespace } = permission;
  if (data?.status?.allowed !== false) return undefined;
  return `You may not ${verb} ${resource}${subresource ? `/${subresource}` : ""}${namespace ? ` in ${namespace}` : ""}.`;
}

/** The chosen namespace. Without one: all (undefined), or the kubeconfig's for a user who may not list all pods. */
export function useReadableNamespace(chosen: string): string | undefined {
  const own = useInfo().data?.namespace ?? "default";
  const denial = useDenial({ verb: "list", group: "", resource: "pods" });
  return chosen || (denial ? own : undefined);
}

export interface UsageSource {
  plural: "nodes" | "pods";
  namespace?: string;
  name?: string;
}

/** Current usage by the key of the node or pod. Without a source nothing is fetched. */
export function useUsage(source: UsageSource | undefined): UseQueryResult<Map<string, Amounts>> {
  const { plural = "", namespace, name } = source ?? {};
  const path = apiPath({ apiVersion: "metrics.k8s.io/v1beta1", plural }, namespace, name);
  return useQuery({
    queryKey: ["usage", path],
    queryFn: async ({ signal }) => {
      const body = await kube<Metrics & { items?: Metrics[] | null }>(path, { signal });
      return new Map((name ? [body] : (body.items ?? [])).map((metrics) => [keyOf(metrics), usageOf(metrics)]));
    },
    enabled: source !== undefined,
    refetchInterval: 10_000,
  });
}

export function useExplanation(
  resource: Resource,
  namespace: string | undefined,
  name: string,
): UseQueryResult<string> {
  const url = withQuery("/console/explain", { apiVersion: resource.apiVersion, kind: resource.kind, namespace, name });
  return useQuery({
    queryKey: ["explain", url],
    queryFn: async ({ signal }) => (await request<{ text: string }>(url, { signal })).text,
    // An explanation reads every pod and node.
    refetchInterval: 15_000,
  });
}
