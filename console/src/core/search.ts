/** Finds objects of several kinds by name. */
import type { Row } from "./collection";
import { nameOf } from "./object";
import { searchRows } from "./rows";

/** The resources that a search without a kind covers. Owners precede their pods. */
export const SEARCHED = [
  "deployments.apps",
  "statefulsets.apps",
  "daemonsets.apps",
  "cronjobs.batch",
  "services",
  "ingresses.networking.k8s.io",
  "nodes",
  "namespaces",
  "configmaps",
  "secrets",
  "persistentvolumeclaims",
  "jobs.batch",
  "pods",
];

/** The rows whose names contain every word: exact names, then prefixes, then the rest, each in the order given. */
export function searchNames<R>(lists: { resource: R; rows: Row[] }[], query: string): { resource: R; row: Row }[] {
  const wanted = query.trim().toLowerCase();
  const rankOf = (name: string) => (name === wanted ? 0 : name.startsWith(wanted) ? 1 : 2);
  return lists
    .flatMap(({ resource, rows }) =>
      searchRows(rows, wanted, ({ object }) => nameOf(object)).map((row) => ({
        resource,
        row,
        rank: rankOf(nameOf(row.object).toLowerCase()),
      })),
    )
    .sort((a, b) => a.rank - b.rank);
}
