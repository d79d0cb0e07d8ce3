import type { HorizontalPodAutoscaler } from "kubernetes-types/autoscaling/v2";
import type { ReactNode } from "react";
import { formatRules, metricsOf } from "../../../core/autoscaler";
import { Age } from "../../../ui/Age";
import { State } from "../../../ui/Badge";
import { Card, Facts, PlainTable } from "../../../ui/Card";
import { ObjectLink } from "../../../ui/ObjectLink";
import type { Subject } from "../../subject";

export function AutoscalerSummary({ object }: Subject): ReactNode {
  const autoscaler = object as HorizontalPodAutoscaler;
  const { metadata, spec, status } = autoscaler;
  return (
    <>
      <Card title="HorizontalPodAutoscaler">
        <Facts
          facts={[
            ["Target", <ObjectLink key="target" {...spec?.scaleTargetRef} namespace={metadata?.namespace} showKind />],
            ["Replicas", `${status?.currentReplicas ?? 0} current, ${status?.desiredReplicas ?? 0} desired`],
            ["Range", spec && `${spec.minReplicas ?? 1} to ${spec.maxReplicas}`],
            ["Last scaled", status?.lastScaleTime && <Age time={status.lastScaleTime} suffix=" ago" />],
            ["Scale up", formatRules(spec?.behavior?.scaleUp)],
            ["Scale down", formatRules(spec?.behavior?.scaleDown)],
          ]}
        />
      </Card>
      <Card title="Metrics" flush>
        <PlainTable
          head={["Metric", "Current", "Target"]}
          rows={metricsOf(autoscaler).map(({ name, current, target }) => [
            name,
            current ?? <State state="Unknown" />,
            target,
          ])}
        />
      </Card>
    </>
  );
}
