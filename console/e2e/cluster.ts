/** Global setup: three masters, two nodes, and the administrator's console. */
import { randomInt } from "node:crypto";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { startConsole, startTrireme, type Running } from "./processes";

export default async function setUp(): Promise<() => Promise<void>> {
  const directory = await mkdtemp(join(tmpdir(), "trireme-console-"));
  const running: Running[] = [];
  const tearDown = async () => {
    for (const { stop } of running.reverse()) await stop();
    await rm(directory, { recursive: true, force: true });
  };
  try {
    // node-1 is real where possible. node-2 is always hollow.
    const nodes = process.env.CONSOLE_REAL_NODE ? ["--nodes", "1", "--hollow", "1"] : ["--hollow", "2"];
    const portBase = String(randomInt(200, 300) * 100);
    running.push(await startTrireme(["dev", "--data", directory, "--port-base", portBase, ...nodes], /^ready$/));
    const admin = await startConsole(["--data", directory]);
    running.push(admin);
    process.env.CONSOLE_LINK = admin.line;
    process.env.CONSOLE_CLUSTER_DIR = directory;
  } catch (error) {
    await tearDown();
    throw error;
  }
  return tearDown;
}
