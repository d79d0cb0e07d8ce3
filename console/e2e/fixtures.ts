/** Each test gets a namespace, and fails on any uncaught error or violation of the content security policy. */
import { test as base, expect, type Locator, type Page } from "@playwright/test";

export { expect };

export const LINK = process.env.CONSOLE_LINK ?? "";
export const CLUSTER_DIR = process.env.CONSOLE_CLUSTER_DIR ?? "";

/** A request to the cluster as the administrator. A PATCH is a merge patch. */
export async function api<T>(method: string, path: string, body?: object, link = LINK): Promise<T> {
  const response = await fetch(new URL(`/k8s${path}`, link), {
    method,
    body: JSON.stringify(body),
    headers: {
      "X-Console-Token": new URL(link).searchParams.get("token") ?? "",
      "Content-Type": method === "PATCH" ? "application/merge-patch+json" : "application/json",
    },
  });
  if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
  return (await response.json()) as T;
}

/** Opens a view directly, with the token of the link. */
export async function visit(page: Page, path: string, link = LINK): Promise<void> {
  const url = new URL(path, link);
  url.searchParams.set("token", new URL(link).searchParams.get("token") ?? "");
  await page.goto(url.href);
}

export const button = (scope: Page | Locator, name: string): Locator =>
  scope.getByRole("button", { name, exact: true });
export const rows = (page: Page, table: string): Locator =>
  page.getByRole("table", { name: table }).locator("[data-index]");

/** Clicks a button and then the button of the same name in the dialog that it opens. */
export async function confirm(scope: Page | Locator, name: string): Promise<void> {
  await button(scope, name).click();
  await button(scope.getByRole("dialog"), name).click();
  await expect(scope.getByRole("dialog")).toBeHidden();
}

/** Replaces the text of the editor. */
export async function typeYaml(page: Page, edit: (text: string) => string): Promise<void> {
  const editor = page.locator(".cm-content:not([aria-readonly])");
  await expect(editor).toBeVisible();
  const lines = await editor.locator(".cm-line").allTextContents();
  await editor.press("ControlOrMeta+a");
  await page.keyboard.insertText(edit(lines.join("\n")));
}

export const test = base.extend<{ namespace: string; pageErrors: string[] }>({
  // eslint-disable-next-line no-empty-pattern -- Playwright reads the dependencies from this pattern
  namespace: async ({}, provide, { testId }) => {
    const name = `test-${testId.slice(-8)}`;
    await api("POST", "/api/v1/namespaces", { metadata: { name } });
    await expect(() => api("GET", `/api/v1/namespaces/${name}/serviceaccounts/default`)).toPass();
    await provide(name);
  },
  pageErrors: [
    async ({ page }, provide) => {
      const errors: string[] = [];
      page.on("pageerror", (error) => errors.push(error.message));
      page.on("console", (message) => {
        if (message.text().includes("Content Security Policy")) errors.push(message.text());
      });
      await provide(errors);
      expect(errors).toEqual([]);
    },
    { auto: true },
  ],
});
