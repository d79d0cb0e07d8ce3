import type { CronJob, Job } from "kubernetes-types/batch/v1";

/** The Job of `kubectl create job --from=cronjob/NAME`, with a generated name. */
export function manualJob({ metadata, spec }: CronJob): Job {
  const { name = "", uid = "" } = metadata ?? {};
  const template = spec?.jobTemplate;
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: {
      generateName: `${name}-manual-`,
      labels: template?.metadata?.labels,
      annotations: { "cronjob.kubernetes.io/instantiate": "manual", ...template?.metadata?.annotations },
      ownerReferences: [{ apiVersion: "batch/v1", kind: "CronJob", name, uid, controller: true }],
    },
    spec: template?.spec,
  };
}
