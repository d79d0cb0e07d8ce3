/** YAML as kubectl reads and writes it. `trireme console` converts it, and needs no cluster for that. */
import { keepPreviousData, useQuery, type UseQueryResult } from "@tanstack/react-query";
import type { KubeObject } from "../core/object";
import { request } from "./http";

/** One object of a manifest. It stays text, because JavaScript would round large integers. */
export interface ManifestEntry {
  json: string;
  yaml: string;
}

function convert<T>(conversion: string, text: string, signal?: AbortSignal): Promise<T> {
  return request<T>(`/console/yaml/${conversion}`, { body: text, contentType: "application/yaml", signal });
}

export const parseManifest = (text: string): Promise<ManifestEntry[]> => convert("read-manifest", text);

export const parseObject = (text: string): Promise<KubeObject> => convert("read-object", text);

/** The YAML of each value. When the values change, the previous texts stay until the new ones arrive. */
export function useYaml(...values: unknown[]): UseQueryResult<string[]> {
  const texts = values.map((value) => JSON.stringify(value ?? null));
  return useQuery({
    queryKey: ["yaml", texts],
    queryFn: ({ signal }) => Promise.all(texts.map((text) => convert<string>("write", text, signal))),
    placeholderData: keepPreviousData,
    staleTime: Infinity,
    gcTime: 0,
  });
}
