import { useMemo } from "react";
import { useWatch } from "../../api/useWatch";
import type { Row, Snapshot } from "../../core/collection";
import type { Resource } from "../../core/resource";
import type { Column } from "../../ui/DataTable";
import { tableColumns } from "./columns";
import { eventColumns } from "./eventColumns";
import { needsWholeObjects, useExtraColumns } from "./extraColumns";

export interface ListOptions {
  namespace?: string;
  labels?: string;
  fields?: string;
  wide?: boolean;
  /** The name of a column that would be the same in every row. */
  omit?: string;
}

/** The live rows of any resource, and their columns. */
export function useList(resource: Resource, options: ListOptions): { snapshot: Snapshot; columns: Column<Row>[] } {
  const { id, namespaced } = resource;
  const { labels, fields, wide = false, omit } = options;
  const namespace = namespaced ? options.namespace : undefined;
  const snapshot = useWatch({
    resource,
    namespace,
    labels,
    fields,
    table: needsWholeObjects(id) ? "Object" : "Metadata",
  });
  const extra = useExtraColumns(id, namespace);
  const showNamespace = namespaced && !namespace;
  const columns = useMemo(() => {
    const all =
      id === "events"
        ? eventColumns(showNamespace)
        : tableColumns(id, snapshot.columns, { showNamespace, wide, extra });
    return all.filter(({ name }) => name !== omit);
  }, [id, snapshot.columns, showNamespace, wide, extra, omit]);
  return { snapshot, columns };
}
