import type { Container, ContainerStatus, PodSpec, PodStatus } from "kubernetes-types/core/v1";
import type { ReactNode } from "react";
import { containerState } from "../../../core/health";
import { Age } from "../../../ui/Age";
import { Badge, State } from "../../../ui/Badge";
import { Card, Facts } from "../../../ui/Card";
import { LongText } from "./Metadata";

/** The containers of a pod, or without `status` those of a template. */
export function Containers({ spec, status }: { spec: PodSpec | undefined; status?: PodStatus }): ReactNode {
  const groups = [
    { role: "init", containers: spec?.initContainers, statuses: status?.initContainerStatuses },
    { role: "", containers: spec?.containers, statuses: status?.containerStatuses },
    { role: "ephemeral", containers: spec?.ephemeralContainers, statuses: status?.ephemeralContainerStatuses },
  ];
  return (
    <Card title="Containers" flush>
      {groups.flatMap(({ role, containers = [], statuses }) =>
        containers.map((container) => (
          <ContainerDetails
            key={container.name}
            container={container}
            role={role === "init" && container.restartPolicy === "Always" ? "sidecar" : role}
            status={statuses?.find(({ name }) => name === container.name)}
          />
        )),
      )}
    </Card>
  );
}

const pairs = (amounts: Record<string, string> = {}) =>
  Object.entries(amounts)
    .map(([name, amount]) => `${name} ${amount}`)
    .join(", ");

interface Props {
  container: Container;
  role: string;
  status: ContainerStatus | undefined;
}

function ContainerDetails({ container, role, status }: Props): ReactNode {
  const { name, image, command = [], args = [], ports, resources, volumeMounts } = container;
  const commandLine = [...command, ...args].join(" ");
  const exit = status?.state?.terminated ?? status?.lastState?.terminated;
  return (
    <div className="container">
      <h3 className="row">
        {name}
        {role && <Badge tone="neutral">{role}</Badge>}
        {status && (
          <State state={status.state?.running && !status.ready && !role ? "Unready" : containerState(status.state)} />
        )}
      </h3>
      <Facts
        facts={[
          ["Image", <code key="image">{image}</code>],
          ["Message", status?.state?.waiting?.message ?? exit?.message],
          ["Started", status?.state?.running && <Age time={status.state.running.startedAt} suffix=" ago" />],
          ["Restarts", !!status?.restartCount && status.restartCount],
          [
            "Last exit",
            exit && (
              <>
                {exit.reason} (code {exit.exitCode}), <Age time={exit.finishedAt} suffix=" ago" />
              </>
            ),
          ],
          ["Command", commandLine && <LongText text={commandLine} />],
          [
            "Ports",
            ports
              ?.map((port) => `${port.containerPort}/${port.protocol ?? "TCP"}${port.name ? ` (${port.name})` : ""}`)
              .join(", "),
          ],
          ["Requests", pairs(resources?.requests)],
          ["Limits", pairs(resources?.limits)],
          ["Mounts", volumeMounts?.map(({ mountPath }) => mountPath).join(", ")],
        ]}
      />
    </div>
  );
}
