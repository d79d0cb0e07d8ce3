import { api, confirm, expect, rows, test, visit } from "./fixtures";

test("the page lives through the death and the partition of the leading master", async ({ page, namespace }) => {
  const list = await page.context().newPage();
  await visit(list, `/resources/serviceaccounts?namespace=${namespace}`);
  await expect(rows(list, "ServiceAccounts")).toHaveCount(1);
  // Chromium throttles a tab in the background, which makes every click take seconds.
  await page.bringToFront();
  await visit(page, "/control-plane");
  const verdict = page.locator(".page-title .badge");
  const leader = page.getByRole("group", { name: "Store leader" }).locator("strong");
  const tolerance = page.getByRole("group", { name: "Survives the loss of" });

  for (const [fault, state, repair] of [
    ["Kill", "Down", "Start"],
    ["Partition", "Partitioned", "Heal"],
  ] as const) {
    await expect(verdict).toHaveText("Healthy");
    await expect(tolerance).toContainText("1 member");
    const old = await leader.innerText();
    const card = page.getByRole("article", { name: old });
    await confirm(card, fault);
    await expect(card.locator(".badge")).toHaveText(state);
    await expect(leader).toHaveText(new RegExp(`^(?!${old})master-`));
    await expect(tolerance).toContainText("No member");
    await expect(page.getByRole("list", { name: "Changes of leader" })).toContainText(
      `Store: ${await leader.innerText()} took over`,
    );

    const name = fault.toLowerCase();
    await expect(() => api("POST", `/api/v1/namespaces/${namespace}/serviceaccounts`, { metadata: { name } })).toPass();
    await expect(list.getByRole("link", { name, exact: true })).toBeVisible();
    await confirm(card, repair);
  }
  await expect(verdict).toHaveText("Healthy");
});
