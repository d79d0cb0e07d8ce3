import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { TokenRequest } from "kubernetes-types/authentication/v1";
import { parse, stringify } from "yaml";
import { api, button, CLUSTER_DIR, expect, LINK, rows, test, visit } from "./fixtures";
import { cronJob, workload } from "./objects";
import { startConsole } from "./processes";

/** Writes a kubeconfig for a service account with the role `view` in one namespace. */
async function viewerKubeconfig(namespace: string): Promise<string> {
  const path = join(CLUSTER_DIR, "viewer.kubeconfig");
  await api("POST", `/apis/rbac.authorization.k8s.io/v1/namespaces/${namespace}/rolebindings`, {
    metadata: { name: "view" },
    roleRef: { kind: "ClusterRole", name: "view" },
    subjects: [{ kind: "ServiceAccount", name: "default", namespace }],
  });
  const { status } = await api<TokenRequest>("POST", `/api/v1/namespaces/${namespace}/serviceaccounts/default/token`, {
    spec: {},
  });
  const config = parse(await readFile(join(CLUSTER_DIR, "kubeconfig"), "utf8")) as {
    users: { user: object }[];
    contexts: { context: { namespace?: string } }[];
  };
  for (const entry of config.users) entry.user = { token: status?.token };
  for (const { context } of config.contexts) context.namespace = namespace;
  await writeFile(path, stringify(config));
  return path;
}

test("a viewer cannot delete; forbidden and disconnected are not shown as empty", async ({ page, namespace }) => {
  const deployments = `/apis/apps/v1/namespaces/${namespace}/deployments`;
  await api("POST", deployments, workload("web", 0));
  await api("POST", `/apis/batch/v1/namespaces/${namespace}/cronjobs`, cronJob("report"));
  const viewer = await startConsole(["--kubeconfig", await viewerKubeconfig(namespace)]);
  try {
    await visit(page, `/resources/cronjobs.batch/${namespace}/report`, viewer.line);
    await expect(button(page, "Run now")).toHaveAttribute("title", `You may not create jobs in ${namespace}.`);
    await expect(button(page, "Suspend")).toBeDisabled();

    await visit(page, `/resources/deployments.apps/${namespace}/web`, viewer.line);
    await expect(button(page, "Delete")).toHaveAttribute("title", `You may not delete deployments in ${namespace}.`);
    await expect(button(page, "Delete")).toBeDisabled();
    await expect(api("DELETE", `${deployments}/web`, undefined, viewer.line)).rejects.toThrow(/403.*cannot delete/);

    await page.getByRole("link", { name: "Secrets" }).click();
    await expect(page.getByRole("alert")).toContainText("Forbidden");
    await page.getByRole("link", { name: "Deployments" }).click();
    await expect(rows(page, "Deployments")).toHaveText([/web/]);
  } finally {
    await viewer.stop();
  }
  await expect(page.getByText("Disconnected. Showing the last known state.")).toBeVisible();
  await expect(rows(page, "Deployments")).toHaveText([/web/]);
  await page.getByRole("link", { name: "Pods" }).click();
  await expect(page.getByRole("alert")).toContainText("Disconnected");
});

test("a viewer's overview and search cover their namespace, and name what is forbidden", async ({
  page,
  namespace,
}) => {
  await api("POST", `/apis/apps/v1/namespaces/${namespace}/deployments`, workload("shop", 0));
  const viewer = await startConsole(["--kubeconfig", await viewerKubeconfig(namespace)]);
  try {
    await visit(page, "/", viewer.line);
    await expect(page.getByRole("group", { name: "Deployments" })).toContainText("1 Scaled to zero");
    await expect(page.getByRole("group", { name: "Nodes" })).toContainText("you may not list them");
    await expect(page.getByText("The current state of Nodes is unknown.")).toBeVisible();
    await expect(page.locator(".page-title .badge")).toHaveText("Limited access");
    await page.keyboard.press("Control+k");
    await page.keyboard.type("shop");
    await expect(page.getByRole("option")).toHaveText([`shopDeployment in ${namespace}`]);
    await expect(page.getByRole("dialog")).toContainText("Could not list Nodes, Namespaces, Secrets.");
  } finally {
    await viewer.stop();
  }
});

test("the token leaves the address bar, and a stale one is reported", async ({ page }) => {
  await page.goto(LINK);
  await expect(page).toHaveURL(new URL("/overview", LINK).href);
  await page.evaluate(() => localStorage.setItem("trireme.token", "stale"));
  await page.reload();
  await expect(page.getByRole("alert")).toContainText("This link has expired");
});
