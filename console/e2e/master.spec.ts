import { execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { CLUSTER_DIR, expect, rows, test, visit } from "./fixtures";
import { startConsole, TRIREME, type Running } from "./processes";

test("on a master, the console works while nothing serves the cluster's stable URL", async ({ page }) => {
  const directory = join(CLUSTER_DIR, "installed");
  const port = randomInt(3200, 3270) * 10;
  execFileSync(
    TRIREME,
    [
      "init",
      "--address=127.0.0.1",
      `--dir=${directory}`,
      `--data-dir=${directory}-data`,
      `--api-port=${port}`,
      `--client-port=${port + 1}`,
      `--peer-port=${port + 2}`,
      `--control-plane=https://127.0.0.1:${port + 3}`,
    ],
    { timeout: 90_000 },
  );
  const master = spawn(TRIREME, ["server", "--config", join(directory, "server.yaml")], { stdio: "ignore" });
  const exited = once(master, "close");
  let admin: Running | undefined;
  try {
    admin = await startConsole(["--kubeconfig", join(directory, "admin.kubeconfig")]);
    await visit(page, "/resources/namespaces", admin.line);
    await expect(rows(page, "Namespaces")).toContainText(["kube-system"]);
  } finally {
    await admin?.stop();
    master.kill("SIGKILL");
    await exited;
  }
});
