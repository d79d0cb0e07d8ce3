import type { Deployment } from "kubernetes-types/apps/v1";
import type { CronJob, Job } from "kubernetes-types/batch/v1";
import type { ReactNode } from "react";
import { Link } from "react-router";
import { replicasOf } from "../../../core/health";
import { listUrl } from "../../../core/links";
import { toText, valueAt, type KubeObject } from "../../../core/object";
import { formatSelector } from "../../../core/selector";
import { formatAge } from "../../../core/time";
import { Age } from "../../../ui/Age";
import { Card, Facts } from "../../../ui/Card";
import { Meter } from "../../../ui/Meter";
import { ListCard } from "../../list/ListCard";
import type { Subject } from "../../subject";
import { Containers } from "./Containers";

const selectorOf = (object: KubeObject) => formatSelector(valueAt(object, "spec", "selector"));

/** `spec.selector`, as a link to the pods that it selects. */
export function Selector({ object }: { object: KubeObject }): ReactNode {
  const labels = selectorOf(object);
  return (
    <Link className="chip" to={listUrl("pods", { namespace: object.metadata?.namespace, labels })}>
      {labels}
    </Link>
  );
}

export function WorkloadSummary({ resource, object }: Subject): ReactNode {
  const { desired, updated, ready } = replicasOf(object);
  const strategy = valueAt(object, "spec", "strategy") ?? valueAt(object, "spec", "updateStrategy");
  const limits = Object.entries(valueAt(strategy, "rollingUpdate") ?? {}).map(
    ([name, value]) => `${name} ${toText(value)}`,
  );
  return (
    <>
      <Card title={resource.kind}>
        <Facts
          facts={[
            ["Ready", <Meter key="ready" label="Ready" value={ready} total={desired} format={String} progress />],
            [
              "Up to date",
              <Meter key="updated" label="Up to date" value={updated} total={desired} format={String} progress />,
            ],
            ["Strategy", [toText(valueAt(strategy, "type")), ...limits].join(", ")],
            ["Selector", <Selector key="selector" object={object} />],
          ]}
        />
      </Card>
      <ListCard id="pods" namespace={object.metadata?.namespace} labels={selectorOf(object)} />
      <Containers spec={(object as Deployment).spec?.template.spec} />
    </>
  );
}

export function JobSummary({ object }: Subject): ReactNode {
  const { metadata, spec, status = {} } = object as Job;
  const { startTime, completionTime } = status;
  return (
    <>
      <Card title="Job">
        <Facts
          facts={[
            [
              "Succeeded",
              <Meter
                key="succeeded"
                label="Succeeded"
                value={status.succeeded ?? 0}
                total={spec?.completions ?? 1}
                format={String}
                progress
              />,
            ],
            ["Active", `${status.active ?? 0}, at most ${spec?.parallelism ?? 1}`],
            ["Failed", `${status.failed ?? 0}, backoff limit ${spec?.backoffLimit ?? 6}`],
            ["Started", startTime && <Age time={startTime} suffix=" ago" />],
            ["Duration", startTime && completionTime && formatAge(Date.parse(completionTime) - Date.parse(startTime))],
          ]}
        />
      </Card>
      <ListCard id="pods" namespace={metadata?.namespace} labels={selectorOf(object)} />
      <Containers spec={spec?.template.spec} />
    </>
  );
}

export function CronJobSummary({ object }: Subject): ReactNode {
  const { metadata, spec, status } = object as CronJob;
  return (
    <>
      <Card title="CronJob">
        <Facts
          facts={[
            ["Schedule", <code key="schedule">{spec?.schedule}</code>],
            ["Time zone", spec?.timeZone],
            ["Suspended", spec?.suspend && "Yes"],
            ["Concurrency", spec?.concurrencyPolicy],
            ["Last run", <Age key="run" time={status?.lastScheduleTime} suffix=" ago" />],
            ["Last success", <Age key="success" time={status?.lastSuccessfulTime} suffix=" ago" />],
          ]}
        />
      </Card>
      <ListCard id="jobs.batch" namespace={metadata?.namespace} owner={object} />
      <Containers spec={spec?.jobTemplate.spec?.template.spec} />
    </>
  );
}
