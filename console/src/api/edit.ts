/** Previews and applies an edit, and creates objects from a manifest. */
import { isEqual, planEdit } from "../core/edit";
import { Failure } from "../core/failure";
import { toText, type KubeObject } from "../core/object";
import { apiPath, withQuery } from "../core/resource";
import { kube, patch } from "./http";
import { catalogQuery, findKind, queryClient } from "./queries";

/** Controllers update objects all the time, so the optimistic lock may fail without a real conflict. */
const MAX_ATTEMPTS = 5;

const writePath = (path: string, dryRun: boolean) =>
  withQuery(path, { fieldManager: "trireme-console", fieldValidation: "Strict", dryRun: dryRun && "All" });

export interface EditResult {
  live: KubeObject;
  /** The object as the server stored it, or would store it. */
  result: KubeObject;
  conflicts: string[];
  applied: boolean;
}

/**
 * Sends the changes from `base` to `edited`. Without `reviewed` this is a dry run. It is one too if the
 * edit would overwrite anything that the user has not seen in `reviewed`.
 */
export async function submitEdit(
  path: string,
  base: KubeObject,
  edited: KubeObject,
  reviewed?: EditResult,
): Promise<EditResult> {
  for (let attempt = 1; ; attempt++) {
    const live = await kube<KubeObject>(path);
    const plan = planEdit(base, edited, live);
    const applied =
      reviewed !== undefined && isEqual(plan.overwritten, planEdit(base, edited, reviewed.live).overwritten);
    try {
      const result = await patch<KubeObject>(writePath(path, !applied), plan.patch);
      return { live, result, conflicts: Object.keys(plan.overwritten), applied };
    } catch (error) {
      if (Failure.from(error).code !== 409 || attempt === MAX_ATTEMPTS) throw error;
    }
  }
}

/** Creates one object, as `kubectl create` does. */
export async function create(json: string, defaultNamespace: string): Promise<KubeObject> {
  const object = JSON.parse(json) as KubeObject;
  const find = async (staleTime: number) =>
    findKind(await queryClient.query({ ...catalogQuery, staleTime }), object.apiVersion, object.kind);
  const resource = (await find(Infinity)) ?? (await find(0));
  const { apiVersion = "", kind = "" } = object;
  if (!resource) throw new Error(`The cluster has no kind ${kind} in ${apiVersion}.`);
  const namespace = resource.namespaced ? toText(object.metadata?.namespace) || defaultNamespace : undefined;
  const path = apiPath({ apiVersion, plural: resource.plural }, namespace);
  return kube<KubeObject>(writePath(path, false), { body: json });
}
