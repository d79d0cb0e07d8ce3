import type { ConfigMap } from "kubernetes-types/core/v1";
import { api, button, expect, rows, test, typeYaml, visit } from "./fixtures";
import { MARKUP } from "./objects";

test("an edit survives bad input, a reload and a conflict, and keeps other changes", async ({ page, namespace }) => {
  const path = `/api/v1/namespaces/${namespace}/configmaps`;
  await api("POST", path, { metadata: { name: "settings" }, data: { color: "red", size: "small" } });
  await visit(page, `/resources/configmaps/${namespace}/settings/yaml`);
  await button(page, "Edit").click();
  await typeYaml(page, (text) => `${text.replace("color: red", "color: blue")}typo: 1`);
  await button(page, "Review changes").click();
  await expect(page.getByRole("alert")).toContainText('unknown field "typo"');

  await page.reload();
  await typeYaml(page, (text) => text.replace("typo: 1", ""));
  await button(page, "Review changes").click();
  await expect(page.locator(".cm-deletedChunk")).toContainText("color: red");
  await expect(page.locator(".cm-changedLine")).toContainText("color: blue");

  await api("PATCH", `${path}/settings`, { data: { color: "green", size: "large" } });
  await button(page, "Apply").click();
  await expect(page.getByText("Changed in the cluster since you began: data.color.")).toBeVisible();
  expect((await api<ConfigMap>("GET", `${path}/settings`)).data?.color).toBe("green");
  await button(page, "Overwrite").click();
  await expect(button(page, "Edit")).toBeVisible();
  expect((await api<ConfigMap>("GET", `${path}/settings`)).data).toEqual({ color: "blue", size: "large" });
});

test("markup in an annotation stays text", async ({ page, namespace }) => {
  await api("POST", `/api/v1/namespaces/${namespace}/configmaps`, {
    metadata: { name: "markup", annotations: { note: MARKUP } },
  });
  await visit(page, `/resources/configmaps/${namespace}/markup`);
  await expect(page.getByRole("region", { name: "Metadata" })).toContainText(MARKUP);
  await expect(page.locator("main :is(img, script, b)")).toHaveCount(0);
});

test("a Secret stays hidden until it is asked for", async ({ page, namespace }) => {
  const annotations = { "kubectl.kubernetes.io/last-applied-configuration": '{"stringData":{"password":"hunter2"}}' };
  await api("POST", `/api/v1/namespaces/${namespace}/secrets`, {
    metadata: { name: "login", annotations },
    stringData: { password: "hunter2" },
  });
  const value = new RegExp(`hunter2|${btoa("hunter2")}`);
  await visit(page, `/resources/secrets/${namespace}/login`);
  await expect(button(page, "Reveal password")).toBeVisible();
  expect(await page.content()).not.toMatch(value);
  await button(page, "Reveal password").click();
  await expect(page.getByRole("region", { name: "Data", exact: true })).toContainText("hunter2");

  await page.getByRole("link", { name: "YAML" }).click();
  await expect(button(page, "Reveal")).toBeVisible();
  expect(await page.content()).not.toMatch(value);
  await button(page, "Reveal").click();
  await button(page, "Edit").click();
  await expect(page.getByRole("textbox", { name: "YAML" })).toContainText(value);
  expect(await page.evaluate(() => JSON.stringify([sessionStorage, localStorage]))).not.toMatch(value);
});

const CRD = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: ships.fleet.example }
spec:
  group: fleet.example
  scope: Namespaced
  names: { plural: ships, kind: Ship }
  versions:
    - name: v1
      served: true
      storage: true
      schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
      additionalPrinterColumns: [{ name: Oars, type: integer, jsonPath: .spec.oars }]
`;

test("a custom kind is created, listed with its own columns, and searched for dependents", async ({
  page,
  namespace,
}) => {
  await visit(page, "/create");
  await typeYaml(page, () => `${CRD}---\napiVersion: v1\nkind: Unheard`);
  await button(page, "Create").click();
  await expect(page.getByRole("alert")).toContainText("no kind Unheard");
  await expect(page.getByRole("textbox", { name: "Manifest" })).toHaveText("apiVersion: v1kind: Unheard");

  const ship = { apiVersion: "fleet.example/v1", kind: "Ship" };
  const body = {
    ...ship,
    metadata: { name: "argo" },
    spec: { oars: 170 },
    status: { phase: {}, conditions: [null, { type: [] }] },
  };
  const ships = `/apis/fleet.example/v1/namespaces/${namespace}/ships`;
  await expect(() => api("GET", ships)).toPass();
  const { metadata } = await api<ConfigMap>("POST", ships, body);
  const ownerReferences = [{ ...ship, name: "argo", uid: metadata?.uid }];
  await api("POST", `/api/v1/namespaces/${namespace}/configmaps`, { metadata: { name: "crew", ownerReferences } });

  await visit(page, "/kinds?search=ship");
  await page.getByRole("link", { name: "Ships" }).click();
  await expect(page.getByRole("columnheader", { name: "Oars" })).toBeVisible();
  await expect(rows(page, "Ships")).toContainText(["170"]);
  await page.getByRole("link", { name: "argo" }).click();
  await expect(page.getByRole("region", { name: "Ship" })).toContainText("spec.oars170");
  await page.getByRole("link", { name: "Related" }).click();
  await button(page, "Search all kinds").click();
  await expect(page.getByRole("region", { name: "Dependents" })).toContainText("ConfigMap crew");
});

test("a manifest is read as kubectl reads it, found by its name, and shown as kubectl prints it", async ({
  page,
  namespace,
}) => {
  const long = "a long line is folded ".repeat(6);
  const data = `{path: ., family: e2, a10: "0o7", a9: 10.0.0.1:80, at: 12:30, glob: "*",\nlong: ${long}}`;
  await visit(page, `/create?namespace=${namespace}`);
  await typeYaml(page, () => `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: odd-scalars}\ndata: ${data}`);
  await button(page, "Create").click();
  await expect(page.getByText("Created:")).toBeVisible();

  await page.keyboard.press("Control+k");
  await page.keyboard.type("scalars");
  await expect(page.getByRole("option")).toHaveText([`odd-scalarsConfigMap in ${namespace}`]);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "YAML" }).click();
  await expect(page.getByRole("textbox", { name: "YAML" })).toBeVisible();
  expect((await page.locator(".cm-line").allTextContents()).slice(1, 10)).toEqual([
    "data:",
    "  a9: 10.0.0.1:80",
    '  a10: "0o7"',
    '  at: "12:30"',
    "  family: e2",
    "  glob: '*'",
    "  long: a long line is folded a long line is folded a long line is folded a long line",
    "    is folded a long line is folded a long line is folded",
    "  path: .",
  ]);
});
