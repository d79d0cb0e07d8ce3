import { api, button, confirm, expect, rows, test, visit } from "./fixtures";
import { hollowPod, IMAGE, withImage, workload } from "./objects";

test("a rollout appears without reload, and is rolled back, scaled, restarted and deleted", async ({
  page,
  namespace,
}) => {
  const deployments = `/apis/apps/v1/namespaces/${namespace}/deployments`;
  await visit(page, `/resources/deployments.apps?namespace=${namespace}`);
  await expect(page.getByText(`No Deployments in ${namespace}`)).toBeVisible();
  await api("POST", deployments, workload("web", 2));
  await expect(rows(page, "Deployments")).toContainText(["2/2"]);

  await page.getByRole("link", { name: "web" }).click();
  const pods = rows(page, "Pods");
  const replacesPods = async (count: number, action: () => Promise<unknown>) => {
    const old = await pods.locator(".name").allTextContents();
    await action();
    for (const name of old) await expect(pods.filter({ hasText: name })).toHaveCount(0);
    await expect(pods).toHaveText(Array<RegExp>(count).fill(/1\/1Running/));
  };
  await expect(pods).toHaveCount(2);
  await replacesPods(2, () => api("PATCH", `${deployments}/web`, withImage("web:2")));
  const containers = page.getByRole("region", { name: "Containers" });
  await expect(containers).toContainText("web:2");

  await replacesPods(2, () => confirm(page, "Roll back"));
  await expect(containers).toContainText(IMAGE);

  await button(page, "Scale").click();
  await page.getByLabel("Replicas").fill("1");
  await page.keyboard.press("Enter");
  await expect(pods).toHaveCount(1);
  await replacesPods(1, () => confirm(page, "Restart"));

  await pods.locator(".name").click();
  await page.getByRole("link", { name: "Related" }).click();
  await page.getByRole("region", { name: "Owners" }).getByRole("link", { name: "web", exact: true }).click();
  await expect(page.getByRole("heading", { name: "web", exact: true })).toBeVisible();
  await confirm(page, "Delete");
  await expect(page.getByText("This Deployment was deleted.")).toBeVisible();
});

test("a StatefulSet is rolled back, and a Service shows its endpoints", async ({ page, namespace }) => {
  const statefulSets = `/apis/apps/v1/namespaces/${namespace}/statefulsets`;
  await api("POST", statefulSets, workload("db", 1));
  await api("POST", `/api/v1/namespaces/${namespace}/services`, {
    metadata: { name: "db" },
    spec: { selector: { app: "db" }, ports: [{ port: 5432 }] },
  });
  await visit(page, `/resources/services?namespace=${namespace}`);
  await expect(rows(page, "Services")).toContainText(["1/1 ready"]);
  await page.getByRole("link", { name: "db", exact: true }).click();
  await expect(rows(page, "Endpoints")).toHaveText([/Ready5432\/TCPdb-0node-2/]);

  await api("PATCH", `${statefulSets}/db`, withImage("db:2"));
  await page.keyboard.press("Control+k");
  await page.keyboard.type("sts db");
  await expect(page.getByRole("option")).toHaveText([/dbStatefulSet/]);
  await page.keyboard.press("Enter");
  const containers = page.getByRole("region", { name: "Containers" });
  await expect(containers).toContainText("db:2");
  await confirm(page, "Roll back");
  await expect(containers).toContainText(IMAGE);
});

test("filters live in the URL, and the keyboard opens a row", async ({ page, namespace }) => {
  for (const [name, tier] of Object.entries({ "api-1": "back", "api-2": "back", "db-1": "back", "api-3": "front" })) {
    const spec = hollowPod({ nodeSelector: { disk: "none" } });
    await api("POST", `/api/v1/namespaces/${namespace}/pods`, { metadata: { name, labels: { tier } }, spec });
  }
  await visit(page, "/resources/pods");
  await page.getByLabel("Namespace", { exact: true }).selectOption(namespace);
  await page.getByLabel("Label selector").fill("tier in (");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toContainText("The request failed");
  await page.getByLabel("Label selector").fill("tier=back");
  await page.getByLabel("Search").fill("api");
  // The browser learns of the new URL asynchronously, and reloads the one that it knows.
  await expect(page).toHaveURL(/labels=tier%3Dback&search=api$/);
  await page.reload();
  await expect(rows(page, "Pods")).toHaveText([/api-1/, /api-2/]);

  for (const key of ["/", "ArrowDown", "ArrowDown", "Enter"]) await page.keyboard.press(key);
  await expect(page.getByRole("heading", { name: "api-2" })).toBeVisible();
  await expect(page.getByRole("region", { name: "Explanation" })).toContainText("NodeAffinity");
  await page.getByRole("navigation", { name: "Views of the object" }).getByRole("link", { name: "Events" }).click();
  await expect(page.getByText("FailedScheduling").first()).toBeVisible();
});

test("a drain asks before it loses a pod, spares DaemonSets, and waits for a disruption budget", async ({
  page,
  namespace,
}) => {
  const budgets = `/apis/policy/v1/namespaces/${namespace}/poddisruptionbudgets`;
  const labels = { app: "solo" };
  await api("POST", `/api/v1/namespaces/${namespace}/pods`, { metadata: { name: "solo", labels }, spec: hollowPod() });
  await api("POST", `/apis/apps/v1/namespaces/${namespace}/daemonsets`, workload("agent"));
  await api("POST", budgets, {
    metadata: { name: "solo" },
    spec: { minAvailable: 1, selector: { matchLabels: labels } },
  });
  await visit(page, "/resources/nodes/_/node-2");
  const own = rows(page, "Pods").filter({ hasText: namespace });
  await expect(own).toHaveText([/agent.*Running/, /solo.*Running/]);
  await expect.poll(() => api("GET", `${budgets}/solo`)).toMatchObject({ status: { currentHealthy: 1 } });

  const dialog = page.getByRole("dialog");
  await page.route(`**${budgets}`, (route) => route.fulfill({ status: 403 }), { times: 1 });
  await button(page, "Drain").click();
  await dialog.getByLabel("without a controller").check();
  await expect(dialog.getByRole("row", { name: "solo" })).toContainText("Budget unknown");
  await button(dialog, "Cancel").click();

  await button(page, "Drain").click();
  await expect(dialog.getByRole("row", { name: "solo" })).toContainText("Blocks the drain");
  await expect(button(dialog, "Drain")).toBeDisabled();
  await dialog.getByLabel("without a controller").check();
  await expect(dialog.getByRole("row", { name: "solo" })).toContainText(/Blocked by budget.*needs 1 healthy pod of 1/);
  await button(dialog, "Drain").click();
  await expect(dialog.getByRole("row", { name: "solo" })).toContainText("disruption budget");
  await api("DELETE", `${budgets}/solo`);
  await expect(dialog).toContainText("node-2 is drained.");
  await button(dialog, "Close").click();
  await expect(own).toHaveText([/agent/]);

  await confirm(page, "Uncordon");
  await expect(button(page, "Cordon")).toBeVisible();
});
