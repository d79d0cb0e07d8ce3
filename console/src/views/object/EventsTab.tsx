import type { Event } from "kubernetes-types/core/v1";
import type { ReactNode } from "react";
import { useObjects, useWatch } from "../../api/useWatch";
import { nameOf } from "../../core/object";
import { EVENTS } from "../../core/resource";
import { sortRows } from "../../core/rows";
import { fieldEquals } from "../../core/selector";
import { Age } from "../../ui/Age";
import { State } from "../../ui/Badge";
import { PlainTable } from "../../ui/Card";
import { Empty, Notice, Watched } from "../../ui/States";
import { countOf, lastSeen } from "../list/eventColumns";
import type { Subject } from "../subject";

const MAX_EVENTS = 500;

export function EventsTab({ resource, object }: Subject): ReactNode {
  const { namespace, uid = "" } = object.metadata ?? {};
  // Kubelets put the node's name where its UID belongs.
  const identity =
    resource.id === "nodes"
      ? fieldEquals("involvedObject.name", nameOf(object))
      : fieldEquals("involvedObject.uid", uid);
  const snapshot = useWatch<Event>({
    resource: EVENTS,
    namespace,
    fields: `${fieldEquals("involvedObject.kind", resource.kind)},${identity}`,
  });
  const events = sortRows(useObjects(snapshot), (event) => Date.parse(lastSeen(event) ?? ""), true);
  return (
    <div className="panel scrolling">
      <Watched snapshot={snapshot}>
        {events.length > MAX_EVENTS && <Notice tone="neutral">Showing the newest {MAX_EVENTS} events.</Notice>}
        {events.length === 0 ? (
          <Empty title="No recent events" />
        ) : (
          <PlainTable
            head={["Last seen", "Type", "Reason", "Source", "Count", "Message"]}
            rows={events
              .slice(0, MAX_EVENTS)
              .map((event) => [
                <Age key="age" time={lastSeen(event)} />,
                <State key="type" state={event.type ?? ""} />,
                event.reason,
                event.source?.component ?? event.reportingComponent,
                countOf(event),
                event.message,
              ])}
          />
        )}
      </Watched>
    </div>
  );
}
