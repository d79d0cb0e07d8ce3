/** These tests break their cluster thoroughly, so they have their own. */
import { execFileSync } from "node:child_process";
import { startCluster, type Cluster } from "./cluster";
import { api, expect, rows, test, visit } from "./fixtures";
import { workload } from "./objects";
import { TRIREME } from "./processes";

let cluster: Cluster;
const dev = (...args: string[]) =>
  execFileSync(TRIREME, ["dev", ...args, "--data", cluster.directory], { timeout: 90_000 });

test.beforeAll(async () => {
  cluster = await startCluster(["--hollow", "2"], [300, 320]);
  await api("POST", "/apis/apps/v1/namespaces/default/deployments", workload("web", 2), cluster.link);
});
test.afterAll(() => cluster.stop());

test("without a quorum, lists come from the cache and say so until it is back", async ({ page }) => {
  const mark = page.getByText("From the cache.");
  const health = page.getByRole("status", { name: "Cluster health" });
  await visit(page, "/resources/pods", cluster.link);
  await expect(rows(page, "Pods")).toHaveCount(2);
  await expect(health).toContainText("Healthy");
  await expect(mark).toBeHidden();

  dev("kill", "master-1", "master-2");
  await expect(mark).toBeVisible();
  await expect(health).toContainText("No quorum");

  await visit(page, "/resources/deployments.apps/default/web/yaml", cluster.link);
  await expect(page.getByRole("textbox", { name: "YAML" })).toContainText("name: web");
  await expect(mark).toBeVisible();
  await page.getByRole("link", { name: "Secrets" }).click();
  await page.getByLabel("Namespace", { exact: true }).selectOption("default");
  await expect(page.getByText("No Secrets in default")).toBeVisible();
  await expect(mark).toBeVisible();

  dev("start", "master-1", "master-2");
  await expect(mark).toBeHidden();
  await expect(() =>
    api("POST", "/api/v1/namespaces/default/secrets", { metadata: { name: "later" } }, cluster.link),
  ).toPass();
  await expect(rows(page, "Secrets")).toHaveText([/later/]);
});

test("with every node down, no page calls the cluster healthy", async ({ page }) => {
  const verdict = page.locator(".page-title .badge");
  const pods = page.getByRole("group", { name: "Pods" });
  await visit(page, "/", cluster.link);
  await expect(verdict).toHaveText("Healthy");
  await expect(pods).toContainText("2 of 2 ready");
  await expect(page.getByText("No node or workload needs attention")).toBeVisible();

  dev("kill", "node-1", "node-2");
  // The node lifecycle controller would do this after its grace period.
  const status = { conditions: [{ type: "Ready", status: "Unknown" }] };
  for (const node of ["node-1", "node-2"]) await api("PATCH", `/api/v1/nodes/${node}/status`, { status }, cluster.link);
  await expect(verdict).toHaveText("Nodes down");
  await expect(pods).toContainText("0 of 2 ready");
  await expect(rows(page, "Needs attention")).toContainText([/node-\d.*NotReady/, /web-.*NodeNotReady/]);
  await page.getByRole("link", { name: "Control plane" }).click();
  await expect(page.locator(".page-title")).toHaveText("Control planeNodes down");
  await expect(page.getByRole("status", { name: "Cluster health" })).toContainText("Nodes down");
});
