import type { Permission } from "../api/queries";
import { keyOf, nameOf, type KubeObject } from "../core/object";
import { apiPath, type Resource } from "../core/resource";

/** The object that a page or an action is about. */
export interface Subject<T = KubeObject> {
  resource: Resource;
  object: T;
}

export interface ActionProps extends Subject {
  onClose: () => void;
}

export const pathOf = ({ resource, object }: Subject): string =>
  apiPath(resource, object.metadata?.namespace, nameOf(object));

/** `Deployment default/web`. */
export const describe = ({ resource, object }: Subject): string => `${resource.kind} ${keyOf(object)}`;

export function permissionTo(verb: string, { resource, object }: Subject, subresource?: string): Permission {
  const { namespace, name } = object.metadata ?? {};
  return { verb, group: resource.group, resource: resource.plural, subresource, namespace, name };
}

/** Whether `kubectl rollout` applies. */
export const hasRollouts = ({ id }: Resource): boolean => /^(deployments|statefulsets|daemonsets)\.apps$/.test(id);
