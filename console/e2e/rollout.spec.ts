import { api, expect, test, visit } from "./fixtures";
import { workload } from "./objects";

test("the waterfall follows a rollout until it completes", async ({ page, namespace }) => {
  const deployments = `/apis/apps/v1/namespaces/${namespace}/deployments`;
  await api("POST", deployments, workload("web", 1));
  await visit(page, `/resources/deployments.apps?namespace=${namespace}`);
  await page.getByRole("link", { name: "web" }).click();
  await page.getByRole("link", { name: "Rollout", exact: true }).click();
  const card = page.getByRole("region", { name: "Latest rollout" });
  await expect(card).toContainText("deployment/web rolled out in");
  await expect(card.getByRole("rowheader")).toHaveText([/Deployment web/, /ReplicaSet web-/, /Pod web-/]);

  const schedulingGates = [{ name: "example.com/hold" }];
  await api("PATCH", `${deployments}/web`, { spec: { template: { spec: { schedulingGates } } } });
  await expect(card.getByRole("img", { name: /^scheduling: .*still running/ })).toBeVisible();

  const pod = await card.getByRole("link").last().innerText();
  await api("PATCH", `/api/v1/namespaces/${namespace}/pods/${pod}`, { spec: { schedulingGates: null } });
  await expect(card).toContainText("deployment/web rolled out in");
  await expect(card.getByRole("list", { name: "Legend" })).toContainText("scheduling");
  await expect(card.getByRole("img", { name: /still running/ })).toHaveCount(0);
});
