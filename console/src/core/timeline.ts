/** The document of `trireme explain rollout -o json`. Times are milliseconds since the rollout's start. */

export const PHASES = {
  rollout: "rollout",
  waiting: "controllers and other pods",
  scheduling: "scheduling",
  sandbox: "volumes and sandbox",
  node: "sandbox and containers",
  init: "init containers",
  pull: "image pull",
  start: "container start",
  readiness: "readiness",
  minReady: "minReadySeconds",
};

type Phase = keyof typeof PHASES;

interface Span {
  phase: Phase;
  startMs: number;
  endMs: number;
  precise: boolean;
  running: boolean;
}

interface Share {
  phase: Phase;
  durationMs: number;
}

export interface Row {
  kind: string;
  name: string;
  spans: Span[];
}

export interface Timeline {
  headline: string;
  state: "Complete" | "Progressing" | "Unknown";
  totalMs: number | null;
  criticalPath: Share[];
  rows: Row[];
  omittedPods: number;
  notes: string[];
}

export function formatMs(ms: number): string {
  if (ms > 0 && ms < 1000) return `${ms}ms`;
  if (ms < 60_000) return `${Math.floor(ms / 10) / 100}s`;
  const minutes = Math.floor(ms / 60_000);
  return minutes < 60 ? `${minutes}m ${Math.floor(ms / 1000) % 60}s` : `${Math.floor(minutes / 60)}h ${minutes % 60}m`;
}

/** Round times for the axis. The last leaves room for its label. */
export function ticks(total: number): number[] {
  const least = Math.max(total / 8, 1);
  const unit = [3_600_000, 60_000].find((size) => least > size / 3) ?? 1;
  const power = unit * 10 ** Math.floor(Math.log10(least / unit));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  return Array.from({ length: Math.floor((total * 0.93) / step) + 1 }, (_, index) => Math.round(index * step));
}

export const isVisible = (span: Span): boolean => span.running || span.endMs > span.startMs;

export function describeSpan({ phase, startMs, endMs, precise, running }: Span): string {
  const took = `${precise ? "" : "about "}${formatMs(endMs - startMs)}`;
  return `${PHASES[phase]}: ${took} from +${formatMs(startMs)}${running ? ", still running" : ""}`;
}

/** The phases that occur, in their order, with their time on the critical path. */
export function legendOf({ rows, criticalPath }: Timeline): Share[] {
  const drawn = new Set(rows.flatMap((row) => row.spans.filter(isVisible).map((span) => span.phase)));
  return (Object.keys(PHASES) as Phase[])
    .map((phase) => criticalPath.find((share) => share.phase === phase) ?? { phase, durationMs: 0 })
    .filter(({ phase, durationMs }) => durationMs > 0 || drawn.has(phase));
}
