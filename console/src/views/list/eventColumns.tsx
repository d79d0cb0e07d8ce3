import type { Event } from "kubernetes-types/core/v1";
import type { Row } from "../../core/collection";
import { Age } from "../../ui/Age";
import { State } from "../../ui/Badge";
import type { Column } from "../../ui/DataTable";
import { ObjectLink } from "../../ui/ObjectLink";
import { Link } from "react-router";
import { objectUrl } from "../../core/links";
import { nameOf } from "../../core/object";
import { namespaceColumn } from "./columns";

const eventOf = (row: Row) => row.object as Event;

export function lastSeen(event: Event): string | undefined {
  return event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp;
}

export const countOf = (event: Event): number => event.series?.count ?? event.count ?? 1;

export const NEWEST_FIRST = { column: "Last seen", descending: false };

export function eventColumns(showNamespace: boolean): Column<Row>[] {
  return [
    {
      name: NEWEST_FIRST.column,
      width: 104,
      value: (row) => -Date.parse(lastSeen(eventOf(row)) ?? ""),
      render: (row) => <Age time={lastSeen(eventOf(row))} />,
    },
    {
      name: "Type",
      width: 100,
      value: (row) => eventOf(row).type,
      render: (row) => <State state={eventOf(row).type ?? ""} />,
    },
    ...(showNamespace ? [namespaceColumn] : []),
    {
      name: "Object",
      minWidth: 220,
      value: (row) => `${eventOf(row).involvedObject.kind ?? ""} ${eventOf(row).involvedObject.name ?? ""}`,
      render: (row) => <ObjectLink {...eventOf(row).involvedObject} showKind />,
    },
    { name: "Reason", minWidth: 140, value: (row) => eventOf(row).reason },
    {
      name: "Message",
      value: (row) => eventOf(row).message,
      render: (row) => (
        <Link
          className="subtle"
          to={objectUrl("events", row.object.metadata?.namespace, nameOf(row.object))}
          title={eventOf(row).message}
        >
          {eventOf(row).message}
        </Link>
      ),
    },
    { name: "Count", width: 68, value: (row) => countOf(eventOf(row)) },
  ];
}
