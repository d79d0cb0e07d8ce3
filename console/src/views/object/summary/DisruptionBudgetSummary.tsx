import type { PodDisruptionBudget } from "kubernetes-types/policy/v1";
import type { ReactNode } from "react";
import { formatSelector } from "../../../core/selector";
import { State } from "../../../ui/Badge";
import { Card, Facts } from "../../../ui/Card";
import { ListCard } from "../../list/ListCard";
import type { Subject } from "../../subject";
import { Selector } from "./WorkloadSummary";

export function DisruptionBudgetSummary({ object }: Subject): ReactNode {
  const { metadata, spec, status } = object as PodDisruptionBudget;
  const observed = status?.observedGeneration === metadata?.generation ? status : undefined;
  const allowed = observed?.disruptionsAllowed;
  const labels = formatSelector(spec?.selector);
  const withoutLabels = spec?.selector ? "Empty: covers all pods of the namespace" : "None: covers no pods";
  return (
    <>
      <Card title="PodDisruptionBudget">
        <Facts
          facts={[
            [
              "Allowed disruptions",
              <State key="allowed" tone={allowed ? "good" : "warn"} state={String(allowed ?? "Unknown")} />,
            ],
            [
              "Pods",
              observed &&
                `${observed.currentHealthy} healthy, ${observed.desiredHealthy} needed, ${observed.expectedPods} expected`,
            ],
            ["Min available", spec?.minAvailable],
            ["Max unavailable", spec?.maxUnavailable],
            ["Unhealthy pod eviction", spec?.unhealthyPodEvictionPolicy ?? "IfHealthyBudget"],
            ["Selector", labels ? <Selector object={object} /> : withoutLabels],
          ]}
        />
      </Card>
      {spec?.selector && <ListCard id="pods" namespace={metadata?.namespace} labels={labels} />}
    </>
  );
}
