/** The URLs of the console's views. */
import { withQuery } from "./resource";

/** Stands for the namespace of a cluster-scoped object. No namespace can have this name. */
export const NO_NAMESPACE = "_";

export function listUrl(resource: string, filters: { namespace?: string; labels?: string } = {}): string {
  return withQuery(`/resources/${resource}`, filters);
}

export function objectUrl(resource: string, namespace: string | undefined, name: string, tab?: string): string {
  const url = `/resources/${resource}/${encodeURIComponent(namespace || NO_NAMESPACE)}/${encodeURIComponent(name)}`;
  return tab ? `${url}/${tab}` : url;
}
