import { useMemo, useState, type ReactNode } from "react";
import { useCatalog } from "../../api/queries";
import { isOwnedBy, type KubeObject } from "../../core/object";
import { titleOf, type Resource } from "../../core/resource";
import type { Sort } from "../../core/rows";
import { Card } from "../../ui/Card";
import { DataTable } from "../../ui/DataTable";
import { Empty, Watched } from "../../ui/States";
import { useList, type ListOptions } from "./useList";

interface Props extends ListOptions {
  /** Keeps only the dependents of this object. */
  owner?: KubeObject;
}

/** A live list inside another page. `id` names the resource. */
export function ListCard({ id, ...props }: Props & { id: string }): ReactNode {
  const resource = useCatalog().data?.resources.find((candidate) => candidate.id === id);
  return resource && <ResourceCard resource={resource} {...props} />;
}

function ResourceCard({ resource, owner, ...options }: Props & { resource: Resource }): ReactNode {
  const { snapshot, columns } = useList(resource, options);
  const [sort, setSort] = useState<Sort>();
  const rows = useMemo(
    () => snapshot.rows.filter(({ object }) => !owner || isOwnedBy(object, owner)),
    [snapshot.rows, owner],
  );
  const title = titleOf(resource);
  return (
    <Card
      title={title}
      aside={snapshot.loaded && <span className="count">{rows.length.toLocaleString("en")}</span>}
      flush
    >
      <Watched snapshot={snapshot}>
        {rows.length > 0 ? (
          <DataTable label={title} rows={rows} columns={columns} sort={sort} onSort={setSort} />
        ) : (
          <Empty title={`No ${title}`} />
        )}
      </Watched>
    </Card>
  );
}
