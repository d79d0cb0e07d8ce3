import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

export const TRIREME = process.env.TRIREME ?? "trireme";
const START_TIMEOUT_MS = 180_000;

export interface Running {
  /** The line that showed that the process is ready. */
  line: string;
  stop: () => Promise<void>;
}

/** Starts `trireme` and waits for a matching line on its stdout. */
export async function startTrireme(args: string[], ready: RegExp): Promise<Running> {
  const child = spawn(TRIREME, args, { stdio: ["ignore", "pipe", "pipe"] });
  const exited = once(child, "close");
  let stderr = "";
  child.stderr.on("data", (chunk: Buffer) => (stderr = (stderr + chunk.toString()).slice(-10_000)));
  const stop = async () => {
    child.kill();
    await exited;
  };
  const deadline = setTimeout(() => child.kill(), START_TIMEOUT_MS);
  try {
    for await (const line of createInterface(child.stdout)) {
      if (!ready.test(line)) continue;
      child.stdout.resume();
      return { line, stop };
    }
  } finally {
    clearTimeout(deadline);
  }
  await exited;
  throw new Error(`trireme ${args.join(" ")} ended before it was ready:\n${stderr}`);
}

/** The `line` of the result is the console's link. */
export function startConsole(args: string[]): Promise<Running> {
  const assets = process.env.CONSOLE_ASSETS;
  return startTrireme(["console", ...args, ...(assets ? ["--assets", assets] : [])], /^http:/);
}
