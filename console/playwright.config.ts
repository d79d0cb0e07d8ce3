import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { defineConfig } from "@playwright/test";

const chromium = (process.env.PATH ?? "")
  .split(delimiter)
  .map((directory) => join(directory, "chromium"))
  .find((path) => existsSync(path));
if (!chromium) throw new Error("chromium is not on PATH (apt-get install chromium)");

export default defineConfig({
  testDir: "e2e",
  globalSetup: "./e2e/cluster.ts",
  // Most tests share one cluster, and some kill its masters or drain its nodes.
  workers: 1,
  forbidOnly: true,
  reporter: "list",
  timeout: 180_000,
  expect: { timeout: 45_000 },
  use: {
    viewport: { width: 1280, height: 800 },
    actionTimeout: 45_000,
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath: chromium,
      args: ["--disable-background-networking", "--disable-component-update", "--disable-gpu", "--disable-quic"],
    },
  },
});
