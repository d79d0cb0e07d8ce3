import { api, button, confirm, expect, rows, test, visit } from "./fixtures";
import { cronJob } from "./objects";

test("a CronJob with the longest name is suspended, run and resumed", async ({ page, namespace }) => {
  const name = "report".padEnd(52, "s");
  await api("POST", `/apis/batch/v1/namespaces/${namespace}/cronjobs`, cronJob(name));
  await visit(page, `/resources/cronjobs.batch/${namespace}/${name}`);
  await confirm(page, "Suspend");
  await expect(page.getByRole("region", { name: "CronJob" })).toContainText("SuspendedYes");
  await confirm(page, "Run now");
  await confirm(page, "Run now");
  await expect(rows(page, "Jobs")).toContainText([name, name]);
  await confirm(page, "Resume");
  await expect(button(page, "Suspend")).toBeVisible();
});
