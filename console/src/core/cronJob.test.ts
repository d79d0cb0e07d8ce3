import { expect, test } from "vitest";
import { manualJob } from "./cronJob";

test("a manual Job has the template's metadata and spec, and belongs to its CronJob", () => {
  const jobTemplate = { metadata: { labels: { a: "1" }, annotations: { b: "2" } }, spec: { template: {} } };
  const job = manualJob({ metadata: { name: "report", uid: "7" }, spec: { schedule: "@daily", jobTemplate } });
  expect(job.spec).toEqual(jobTemplate.spec);
  expect(job.metadata).toEqual({
    generateName: "report-manual-",
    labels: { a: "1" },
    annotations: { b: "2", "cronjob.kubernetes.io/instantiate": "manual" },
    ownerReferences: [{ apiVersion: "batch/v1", kind: "CronJob", name: "report", uid: "7", controller: true }],
  });
});
