/** CPU and memory of pods and nodes. */
import type { Container, Pod } from "kubernetes-types/core/v1";
import type { KubeObject } from "./object";
import { parseQuantity } from "./quantity";

export type Quantities = Record<string, string> | undefined;

export interface Amounts {
  cpu: number;
  memory: number;
}

/** NodeMetrics or PodMetrics. */
export interface Metrics extends KubeObject {
  usage?: Quantities;
  containers?: { name: string; usage?: Quantities }[];
}

export function amountsOf(quantities: Quantities): Amounts {
  return { cpu: parseQuantity(quantities?.cpu) ?? 0, memory: parseQuantity(quantities?.memory) ?? 0 };
}

export function sum(all: Amounts[]): Amounts {
  return all.reduce((a, b) => ({ cpu: a.cpu + b.cpu, memory: a.memory + b.memory }), { cpu: 0, memory: 0 });
}

const max = (a: Amounts, b: Amounts): Amounts => ({
  cpu: Math.max(a.cpu, b.cpu),
  memory: Math.max(a.memory, b.memory),
});

export function usageOf(metrics: Metrics): Amounts {
  return sum((metrics.containers ?? [metrics]).map(({ usage }) => amountsOf(usage)));
}

/** The effective requests of a pod, as the scheduler counts them. */
export function requestsOf({ spec }: Pod): Amounts {
  const requests = (container: Container) => amountsOf(container.resources?.requests);
  let sidecars = sum([]);
  let initPeak = sum([]);
  for (const container of spec?.initContainers ?? []) {
    const running = sum([sidecars, requests(container)]);
    initPeak = max(initPeak, running);
    if (container.restartPolicy === "Always") sidecars = running;
  }
  const steady = sum([sidecars, ...(spec?.containers ?? []).map(requests)]);
  const podLevel = amountsOf((spec as Pick<Container, "resources"> | undefined)?.resources?.requests);
  return sum([max(max(steady, initPeak), podLevel), amountsOf(spec?.overhead)]);
}
