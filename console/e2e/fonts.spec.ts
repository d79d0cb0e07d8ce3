import { api, expect, test, visit } from "./fixtures";

test("no element has ligatures or contextual alternates", async ({ page, namespace }) => {
  await api("POST", `/api/v1/namespaces/${namespace}/configmaps`, { metadata: { name: "55x8n" } });
  await visit(page, `/resources/configmaps/${namespace}/55x8n/yaml`);
  await expect(page.getByRole("textbox", { name: "YAML" })).toContainText("55x8n");
  await page.keyboard.press("Control+k");
  await page.getByRole("dialog").locator("input").fill("55x8n");
  const settings = await page
    .locator("body *")
    .evaluateAll((all) => [...new Set(all.map((element) => getComputedStyle(element).fontVariantLigatures))]);
  expect(settings).toEqual(["none"]);
});
