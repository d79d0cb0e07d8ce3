/** Searches every resource for the dependents of an object. */
import { Collection } from "../core/collection";
import { isOwnedBy, type KubeObject } from "../core/object";
import { apiPath, withQuery, type Resource } from "../core/resource";
import { kube } from "./http";

const METADATA = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";
/** Leaves connections for the watches and the rest of the page. */
const CONCURRENCY = 3;

export interface Dependents {
  found: { resource: Resource; object: KubeObject }[];
  /** Resources that could not be listed. */
  unsearched: string[];
}

export async function findDependents(
  owner: KubeObject,
  resources: Resource[],
  signal: AbortSignal,
): Promise<Dependents> {
  const namespace = owner.metadata?.namespace;
  // A namespaced object can own only objects of its namespace.
  const queue = resources.filter(
    ({ namespaced, verbs, kind }) => (namespaced || !namespace) && verbs.includes("delete") && kind !== "Event",
  );
  const result: Dependents = { found: [], unsearched: [] };
  const search = async (resource: Resource) => {
    let next = "";
    do {
      const page = new Collection();
      const path = withQuery(apiPath(resource, namespace), { limit: 1000, continue: next });
      next = page.addPage(await kube(path, { accept: METADATA, signal }));
      for (const { object } of page.rows.values())
        if (isOwnedBy(object, owner)) result.found.push({ resource, object });
    } while (next);
  };
  const work = async () => {
    for (let resource = queue.pop(); resource && !signal.aborted; resource = queue.pop()) {
      const { id } = resource;
      await search(resource).catch(() => result.unsearched.push(id));
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  return result;
}
