/** Global setup: three masters, two nodes, and the administrator's console. */
import { randomInt } from "node:crypto";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { startConsole, startTrireme, type Running } from "./processes";

export interface Cluster {
  link: string;
  directory: string;
  stop: () => Promise<void>;
}

export default async function setUp(): Promise<() => Promise<void>> {
  // node-1 is real where possible. node-2 is always hollow.
  const nodes = process.env.CONSOLE_REAL_NODE ? ["--nodes", "1", "--hollow", "1"] : ["--hollow", "2"];
  const { link, directory, stop } = await startCluster(nodes, [200, 300]);
  process.env.CONSOLE_LINK = link;
  process.env.CONSOLE_CLUSTER_DIR = directory;
  return stop;
}

/** The cluster takes one block of 100 ports from the range `hundreds`. */
export async function startCluster(nodes: string[], hundreds: [number, number]): Promise<Cluster> {
  const directory = await mkdtemp(join(tmpdir(), "trireme-console-"));
  const running: Running[] = [];
  const tearDown = async () => {
    for (const { stop } of running.reverse()) await stop();
    await rm(directory, { recursive: true, force: true });
  };
  try {
    const portBase = String(randomInt(...hundreds) * 100);
    running.push(await startTrireme(["dev", "--data", directory, "--port-base", portBase, ...nodes], /^ready$/));
    const admin = await startConsole(["--data", directory]);
    running.push(admin);
    return { link: admin.line, directory, stop: tearDown };
  } catch (error) {
    await tearDown();
    throw error;
  }
}
