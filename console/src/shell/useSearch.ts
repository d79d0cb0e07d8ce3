/** The results of the palette. */
import { useMemo } from "react";
import { useCatalog, useReadableNamespace } from "../api/queries";
import { useWatches } from "../api/useWatch";
import { listUrl, objectUrl } from "../core/links";
import { nameOf } from "../core/object";
import { plural } from "../core/quantity";
import { searchResources, titleOf } from "../core/resource";
import { SEARCHED, searchNames } from "../core/search";

const MAX_RESULTS = 10;
/** Leaves room for objects. */
const MAX_KINDS = 4;
/** A single letter matches too much to be worth a list of each kind. */
const MIN_NAME_LENGTH = 2;

interface Search {
  results: { label: string; note: string; url: string }[];
  /** Sentences on what the results leave out. */
  remarks: string[];
  /** Why some results may be out of date. */
  stale: unknown;
}

/** A query is a kind (`deploy`), a name (`web`), or both (`deploy web`, `deploy/web`). */
export function useSearch(query: string, chosenNamespace: string): Search {
  const namespace = useReadableNamespace(chosenNamespace);
  const { data: catalog, error } = useCatalog();
  const { kinds, searched, name } = useMemo(() => {
    const all = catalog?.resources ?? [];
    const [first = "", ...words] = query.trimStart().split(/[\s/]/);
    const kinds = searchResources(all, first);
    if (words.length > 0 && kinds.length > 0) return { kinds: [], searched: kinds.slice(0, 1), name: words.join(" ") };
    const ids = query.trim().length < MIN_NAME_LENGTH ? [] : SEARCHED;
    return { kinds, searched: ids.flatMap((id) => all.filter((resource) => resource.id === id)), name: query };
  }, [catalog, query]);
  const snapshots = useWatches(
    searched.map((resource) => ({
      resource,
      namespace: resource.namespaced ? namespace : undefined,
      table: "Metadata",
    })),
  );
  const found = useMemo(
    () =>
      searchNames(
        searched.map((resource, index) => ({ resource, rows: snapshots[index]?.rows ?? [] })),
        name,
      ),
    [searched, snapshots, name],
  );

  const lists = kinds
    .slice(0, Math.max(MAX_KINDS, MAX_RESULTS - found.length))
    .map((kind) => ({ label: titleOf(kind), note: kind.apiVersion, url: listUrl(kind.id, { namespace }) }));
  const objects = found.slice(0, MAX_RESULTS).map(({ resource, row: { object } }) => ({
    label: nameOf(object),
    note: [resource.kind, object.metadata?.namespace].filter(Boolean).join(" in "),
    url: objectUrl(resource.id, object.metadata?.namespace, nameOf(object)),
  }));
  // `deploy` means the kind, but `web` means an object rather than the webhook configurations.
  const word = name.toLowerCase();
  const isKind = kinds.some(({ id, shortNames }) => id.startsWith(word) || shortNames.includes(word));
  const results = isKind ? [...lists, ...objects] : [...objects, ...lists];
  const isLoading = catalog ? snapshots.some(({ loaded, failure }) => !loaded && !failure) : !error;
  const unread = searched.filter((_, index) => snapshots[index]?.failure && !snapshots[index].loaded);
  const remarks = [
    !catalog && error?.message,
    isLoading ? "Searching…" : catalog && results.length === 0 && "Nothing matches.",
    found.length > MAX_RESULTS && `${plural(found.length - MAX_RESULTS, "more object")}.`,
    namespace && searched.some(({ namespaced }) => namespaced) && `Limited to the namespace ${namespace}.`,
    unread.length > 0 && `Could not list ${unread.map(titleOf).join(", ")}.`,
  ].filter((remark) => typeof remark === "string");
  return { results, remarks, stale: snapshots.find(({ loaded, failure }) => loaded && failure)?.failure };
}
