import type { PodSpec } from "kubernetes-types/core/v1";

export const IMAGE = "trireme.local/demo:1";
export const MARKUP = `<img src=x onerror="document.title='owned'"><script>document.title='owned'</script><b>bold</b>`;

const on = (node: string) => ({ nodeSelector: { "kubernetes.io/hostname": node }, terminationGracePeriodSeconds: 1 });

export function hollowPod(rest: Partial<PodSpec> = {}): PodSpec {
  return { ...on("node-2"), containers: [{ name: "main", image: IMAGE }], ...rest };
}

export function realPod(script: string): PodSpec {
  return { ...on("node-1"), containers: [{ name: "main", image: IMAGE, command: ["sh", "-c", script] }] };
}

/** The body of a Deployment, StatefulSet or DaemonSet. */
export function workload(name: string, replicas?: number): object {
  const labels = { app: name };
  return {
    metadata: { name },
    spec: { replicas, selector: { matchLabels: labels }, template: { metadata: { labels }, spec: hollowPod() } },
  };
}

export function withImage(image: string): object {
  return { spec: { template: { spec: { containers: [{ name: "main", image }] } } } };
}

/** A CronJob that is due only on leap days, and whose Jobs start no pods. */
export function cronJob(name: string): object {
  const spec = { suspend: true, template: { spec: hollowPod({ restartPolicy: "Never" }) } };
  return { metadata: { name }, spec: { schedule: "0 0 29 2 *", jobTemplate: { spec } } };
}
