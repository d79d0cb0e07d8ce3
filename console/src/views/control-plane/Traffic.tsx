import type { ReactNode } from "react";
import { seriesOf } from "../../core/controlPlane";
import { formatNumber } from "../../core/quantity";
import type { TrafficSample } from "../../core/status";
import { formatLatency } from "../../core/time";
import { Card } from "../../ui/Card";
import { Plot } from "../../ui/Plot";
import { Notice } from "../../ui/States";

const RATES = [
  { label: "Requests", color: "#3b82f6" },
  { label: "Errors", color: "#e5484d" },
];
const LATENCIES = [
  { label: "Median", color: "#12a594" },
  { label: "99th percentile", color: "#9a6fe8" },
];

export function Traffic({ samples }: { samples: TrafficSample[] }): ReactNode {
  if (samples.length < 2)
    return (
      <Notice tone="neutral">
        No request metrics yet. They take a few seconds, and need the permission to get /metrics.
      </Notice>
    );
  return (
    <div className="halves">
      <Card title="API requests per second">
        <Plot series={RATES} data={seriesOf(samples, ["requestsPerSecond", "errorsPerSecond"])} format={formatNumber} />
      </Card>
      <Card title="API latency">
        <Plot series={LATENCIES} data={seriesOf(samples, ["p50Seconds", "p99Seconds"])} format={formatLatency} />
      </Card>
    </div>
  );
}
