import { expect, test } from "vitest";
import { formatRules, metricsOf } from "./autoscaler";

test("metrics are paired by name, in the unit of their target, and a missing value is not zero", () => {
  const queue = (name: string) => ({ name: "depth", selector: { matchLabels: { queue: name } } });
  const metrics = [
    { type: "Resource", resource: { name: "cpu", target: { type: "Utilization", averageUtilization: 80 } } },
    { type: "External", external: { metric: queue("a"), target: { type: "Value", value: "9" } } },
    { type: "External", external: { metric: queue("b"), target: { type: "AverageValue", averageValue: "5" } } },
  ];
  const currentMetrics = [
    { type: "External", external: { metric: queue("b"), current: { averageValue: "2" } } },
    { type: "" },
    { type: "Resource", resource: { name: "cpu", current: { averageUtilization: 0, averageValue: "1m" } } },
  ];
  const spec = { scaleTargetRef: { kind: "Deployment", name: "web" }, maxReplicas: 3, metrics };
  expect(metricsOf({ spec, status: { desiredReplicas: 1, currentMetrics } })).toEqual([
    { name: "cpu", current: "0% of requests", target: "80% of requests" },
    { name: "depth{queue=a} (external)", current: undefined, target: "9" },
    { name: "depth{queue=b} (external)", current: "2 per pod", target: "5 per pod" },
  ]);
});

test("scaling rules say which policy applies", () => {
  const policies = ["Pods", "Percent"].map((type) => ({ type, value: 4, periodSeconds: 15 }));
  expect(formatRules({ policies, selectPolicy: "Min" })).toBe("4 pods per 15 s or 4% per 15 s, whichever is less");
  expect(formatRules({ policies, selectPolicy: "Disabled" })).toBe("Disabled");
  expect(formatRules()).toBe("");
});
