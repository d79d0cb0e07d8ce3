import { api, button, expect, rows, test, visit } from "./fixtures";
import { MARKUP, realPod } from "./objects";

test.skip(!process.env.CONSOLE_REAL_NODE, "needs a node that runs containers");

test("the terminal runs commands, the log follows, and markup in it stays text", async ({ page, namespace }) => {
  const spec = realPod("mkfifo /tmp/log; echo started; while :; do cat /tmp/log; done");
  await api("POST", `/api/v1/namespaces/${namespace}/pods`, { metadata: { name: "shell" }, spec });
  const logPage = await page.context().newPage();
  await visit(logPage, `/resources/pods/${namespace}/shell/logs`);
  await visit(page, `/resources/pods/${namespace}/shell/terminal`);
  await button(page, "Open a shell").click();
  await expect(page.getByText("Connected", { exact: true })).toBeVisible();
  await expect(logPage.getByRole("log")).toHaveText("started");

  const run = async (command: string) => {
    await page.keyboard.insertText(command);
    await page.keyboard.press("Enter");
  };
  // True colour makes xterm set a style attribute.
  await run(String.raw`printf '\033[38;2;1;200;3m%s\033[0m\n' $((6 * 7))-ok`);
  await expect(page.locator(".xterm-rows").getByText("42-ok")).toHaveCSS("color", "rgb(1, 200, 3)");
  await run(`echo ${btoa(`${MARKUP}\n`)} | base64 -d > /tmp/log; exit 3`);
  await expect(page.getByText("exit code 3")).toBeVisible();

  await expect(logPage.getByRole("log").locator("[data-index]")).toHaveText(["started", MARKUP]);
  await expect(logPage.locator("main :is(img, script, b)")).toHaveCount(0);
});

test("a real node shows its CPU and memory, and a hollow one says that it has none", async ({ page }) => {
  await visit(page, "/resources/nodes");
  await expect(rows(page, "Nodes").filter({ hasText: "node-1" }).getByRole("meter")).toHaveCount(2);
  await expect(rows(page, "Nodes").filter({ hasText: "node-2" })).toContainText("no metrics");
});
