import type { Node, Pod } from "kubernetes-types/core/v1";
import type { ReactNode } from "react";
import { useUsage } from "../../../api/queries";
import { useObjects, useWatch } from "../../../api/useWatch";
import { isFinished } from "../../../core/health";
import { nameOf } from "../../../core/object";
import { parseQuantity } from "../../../core/quantity";
import { PODS } from "../../../core/resource";
import { fieldEquals } from "../../../core/selector";
import { amountsOf, requestsOf, sum, type Amounts } from "../../../core/usage";
import { None } from "../../../ui/Badge";
import { Card, Facts, type Fact } from "../../../ui/Card";
import { Meter } from "../../../ui/Meter";
import { AMOUNTS } from "../../list/extraColumns";
import { ListCard } from "../../list/ListCard";
import type { Subject } from "../../subject";

export function NodeSummary({ object }: Subject): ReactNode {
  const { spec, status } = object as Node;
  const name = nameOf(object);
  const fields = fieldEquals("spec.nodeName", name);
  const snapshot = useWatch<Pod>({ resource: PODS, fields });
  const pods = useObjects(snapshot).filter((pod) => !isFinished(pod));
  const { data, error } = useUsage({ plural: "nodes", name });
  const allocatable = amountsOf(status?.allocatable);
  const info = status?.nodeInfo;

  const meters = (suffix: string, amounts: Amounts | undefined, missing: string) =>
    AMOUNTS.map(({ name: what, key, format }): Fact => {
      const label = `${what} ${suffix}`;
      return [
        label,
        amounts ? (
          <Meter label={label} value={amounts[key]} total={allocatable[key]} format={format} />
        ) : (
          <None>{missing}</None>
        ),
      ];
    });

  return (
    <>
      <Card title="Node">
        <Facts
          facts={[
            ...meters("used", error ? undefined : data?.get(name), error ? "No metrics" : "…"),
            ...meters(
              "requested",
              snapshot.loaded ? sum(pods.map(requestsOf)) : undefined,
              snapshot.failure ? "Unknown" : "…",
            ),
            [
              "Pods",
              snapshot.loaded && (
                <Meter
                  label="Pods"
                  value={pods.length}
                  total={parseQuantity(status?.allocatable?.pods) ?? 0}
                  format={String}
                />
              ),
            ],
            ["Addresses", status?.addresses?.map(({ address }) => address).join(", ")],
            ["Pod network", spec?.podCIDRs?.join(", ")],
            [
              "Taints",
              spec?.taints?.map(({ key, value, effect }) => `${key}${value ? `=${value}` : ""}:${effect}`).join(", "),
            ],
            ["Kubelet", info?.kubeletVersion],
            ["Runtime", info?.containerRuntimeVersion],
            ["System", [info?.osImage, info?.architecture].filter(Boolean).join(", ")],
          ]}
        />
      </Card>
      <ListCard id="pods" fields={fields} omit="Node" />
    </>
  );
}
