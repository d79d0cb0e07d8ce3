import type { ComponentType, ReactNode } from "react";
import { conditionTone } from "../../../core/health";
import { conditionsOf } from "../../../core/object";
import { Age } from "../../../ui/Age";
import { State } from "../../../ui/Badge";
import { Boundary } from "../../../ui/Boundary";
import { Card, PlainTable } from "../../../ui/Card";
import type { Subject } from "../../subject";
import { AutoscalerSummary } from "./AutoscalerSummary";
import { DataSummary } from "./DataSummary";
import { DisruptionBudgetSummary } from "./DisruptionBudgetSummary";
import { Explanation } from "./Explanation";
import { GenericSummary } from "./GenericSummary";
import { IngressSummary } from "./IngressSummary";
import { Metadata } from "./Metadata";
import { NodeSummary } from "./NodeSummary";
import { PodSummary } from "./PodSummary";
import { QuotaSummary } from "./QuotaSummary";
import { ServiceSummary } from "./ServiceSummary";
import { CronJobSummary, JobSummary, WorkloadSummary } from "./WorkloadSummary";

/** Each begins with a card of half the width, which the metadata then completes. */
const SUMMARIES: Record<string, ComponentType<Subject>> = {
  pods: PodSummary,
  nodes: NodeSummary,
  services: ServiceSummary,
  secrets: DataSummary,
  configmaps: DataSummary,
  "deployments.apps": WorkloadSummary,
  "statefulsets.apps": WorkloadSummary,
  "daemonsets.apps": WorkloadSummary,
  "replicasets.apps": WorkloadSummary,
  "jobs.batch": JobSummary,
  "cronjobs.batch": CronJobSummary,
  "horizontalpodautoscalers.autoscaling": AutoscalerSummary,
  "ingresses.networking.k8s.io": IngressSummary,
  "poddisruptionbudgets.policy": DisruptionBudgetSummary,
  resourcequotas: QuotaSummary,
};

export function SummaryTab(subject: Subject): ReactNode {
  const Summary = SUMMARIES[subject.resource.id] ?? GenericSummary;
  const conditions = conditionsOf(subject.object);
  return (
    <div className="scroll stack">
      <Explanation {...subject} />
      <div className="summary">
        <Boundary resetKey={subject.object}>
          <Summary {...subject} />
        </Boundary>
        <Metadata {...subject} />
      </div>
      {conditions.length > 0 && (
        <Card title="Conditions" flush>
          <PlainTable
            head={["Type", "Status", "Since", "Reason", "Message"]}
            rows={conditions.map((condition) => [
              condition.type,
              <State key="status" tone={conditionTone(condition)} state={condition.status ?? ""} />,
              <Age key="since" time={condition.lastTransitionTime} />,
              condition.reason,
              condition.message,
            ])}
          />
        </Card>
      )}
    </div>
  );
}
