import type { Pod, Volume } from "kubernetes-types/core/v1";
import type { ReactNode } from "react";
import { useUsage } from "../../../api/queries";
import { keyOf, nameOf } from "../../../core/object";
import { formatBytes, formatCpu } from "../../../core/quantity";
import { Card, Facts } from "../../../ui/Card";
import { ObjectLink } from "../../../ui/ObjectLink";
import type { Subject } from "../../subject";
import { Containers } from "./Containers";

function volumeSource({
  configMap,
  secret,
  persistentVolumeClaim,
}: Volume): { kind: string; name?: string } | undefined {
  if (configMap) return { kind: "ConfigMap", name: configMap.name };
  if (secret) return { kind: "Secret", name: secret.secretName };
  return persistentVolumeClaim && { kind: "PersistentVolumeClaim", name: persistentVolumeClaim.claimName };
}

export function PodSummary({ object }: Subject): ReactNode {
  const { metadata, spec, status } = object as Pod;
  const namespace = metadata?.namespace;
  const { data, error } = useUsage(
    status?.phase === "Running" ? { plural: "pods", namespace, name: nameOf(object) } : undefined,
  );
  const usage = error ? undefined : data?.get(keyOf(object));
  const sources = spec?.volumes?.flatMap((volume) => volumeSource(volume) ?? []) ?? [];
  const volumes = sources.map((source, index) => (
    <div key={index}>
      <ObjectLink {...source} namespace={namespace} showKind />
    </div>
  ));
  return (
    <>
      <Card title="Pod">
        <Facts
          facts={[
            ["Phase", status?.phase],
            ["Message", status?.message],
            ["Node", spec?.nodeName ? <ObjectLink kind="Node" name={spec.nodeName} /> : "Not scheduled"],
            ["IP", status?.podIPs?.map(({ ip }) => ip).join(", ")],
            ["Usage", usage && `CPU ${formatCpu(usage.cpu)}, memory ${formatBytes(usage.memory)}`],
            ["QoS class", status?.qosClass],
            ["Priority class", spec?.priorityClassName],
            [
              "Service account",
              spec?.serviceAccountName && (
                <ObjectLink kind="ServiceAccount" namespace={namespace} name={spec.serviceAccountName} />
              ),
            ],
            ["Volumes", volumes.length > 0 && volumes],
          ]}
        />
      </Card>
      <Containers spec={spec} status={status} />
    </>
  );
}
