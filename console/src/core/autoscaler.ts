/** The metrics and scaling rules of a HorizontalPodAutoscaler as text. */
import type {
  HorizontalPodAutoscaler,
  HPAScalingRules,
  MetricSpec,
  MetricStatus,
} from "kubernetes-types/autoscaling/v2";
import { plural } from "./quantity";
import { formatSelector } from "./selector";

export interface MetricRow {
  name: string;
  /** Undefined if the autoscaler has no value. */
  current?: string;
  target?: string;
}

const UNITS = [
  ["averageUtilization", "% of requests"],
  ["averageValue", " per pod"],
  ["value", ""],
] as const;

function metricName({ resource, containerResource, pods, object, external }: MetricSpec | MetricStatus): string {
  if (resource) return resource.name;
  if (containerResource) return `${containerResource.name} of container ${containerResource.container}`;
  const { name = "", selector } = (pods ?? object ?? external)?.metric ?? {};
  const labels = formatSelector(selector);
  const metric = labels ? `${name}{${labels}}` : name;
  if (object) return `${metric} on ${object.describedObject.kind} ${object.describedObject.name}`;
  return pods ? `${metric} on pods` : `${metric} (external)`;
}

/** Pairs targets and values by name, because the status may be that of an earlier spec. */
export function metricsOf({ spec, status }: HorizontalPodAutoscaler): MetricRow[] {
  return (spec?.metrics ?? []).map((metric) => {
    const name = metricName(metric);
    const seen = status?.currentMetrics?.find((other) => metricName(other) === name);
    const { target } =
      metric.resource ?? metric.containerResource ?? metric.pods ?? metric.object ?? metric.external ?? {};
    const { current } = seen?.resource ?? seen?.containerResource ?? seen?.pods ?? seen?.object ?? seen?.external ?? {};
    const [field, unit] = UNITS.find(([key]) => target?.[key] != null) ?? UNITS[2];
    const format = (value?: string | number) => (value == null ? undefined : `${value}${unit}`);
    return { name, current: format(current?.[field]), target: format(target?.[field]) };
  });
}

export function formatRules({ policies = [], selectPolicy, stabilizationWindowSeconds }: HPAScalingRules = {}): string {
  if (selectPolicy === "Disabled") return "Disabled";
  const limits = policies.map(
    ({ type, value, periodSeconds }) =>
      `${type === "Pods" ? plural(value, "pod") : `${value}%`} per ${periodSeconds} s`,
  );
  const choice = limits.length > 1 && `whichever is ${selectPolicy === "Min" ? "less" : "more"}`;
  const window = stabilizationWindowSeconds && `stabilization window ${stabilizationWindowSeconds} s`;
  return [limits.join(" or "), choice, window].filter(Boolean).join(", ");
}
