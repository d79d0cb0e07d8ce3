/** Ages, latencies and retry delays. */
import { formatNumber } from "./quantity";

/** A duration as kubectl prints ages: `45s`, `5m30s`, `3h`, `12d`. */
export function formatAge(milliseconds: number): string {
  const seconds = Math.max(Math.floor(milliseconds / 1000), 0);
  const minutes = Math.floor(seconds / 60);
  const hours = Math.floor(minutes / 60);
  const days = Math.floor(hours / 24);
  const rest = (count: number, unit: string) => (count > 0 ? `${count}${unit}` : "");
  if (seconds < 120) return `${seconds}s`;
  if (minutes < 10) return `${minutes}m${rest(seconds % 60, "s")}`;
  if (hours < 3) return `${minutes}m`;
  if (hours < 8) return `${hours}h${rest(minutes % 60, "m")}`;
  if (hours < 48) return `${hours}h`;
  if (days < 8) return `${days}d${rest(hours % 24, "h")}`;
  if (days < 730) return `${days}d`;
  return `${Math.floor(days / 365)}y${rest(days % 365, "d")}`;
}

export function formatLatency(seconds: number): string {
  return seconds >= 1 ? `${formatNumber(seconds)} s` : `${formatNumber(Math.round(seconds * 1e4) / 10)} ms`;
}

export function formatClock(time: number): string {
  return new Date(time).toLocaleTimeString("en-GB");
}

const FIRST_RETRY_MS = 250;
const LONGEST_RETRY_MS = 8000;

/** Exponential backoff after `failures` consecutive failures, with up to 25 % of jitter. */
export function backoff(failures: number, random = Math.random()): number {
  return Math.min(FIRST_RETRY_MS * 2 ** Math.max(failures - 1, 0), LONGEST_RETRY_MS) * (1 - random / 4);
}
