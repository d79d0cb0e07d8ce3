/** A bounded buffer of log lines that can resume after a disconnect without repeating any. */

export interface LogLine {
  id: number;
  time: string;
  text: string;
}

export const MAX_LINES = 10_000;
export const MAX_LINE_LENGTH = 16_384;

const TIMESTAMP = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d+))?(Z|[+-]\d\d:\d\d) ?/;
// eslint-disable-next-line no-control-regex -- matches terminal escape sequences in order to remove them
const ESCAPES = /\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\r$/g;

export class LogBuffer {
  lines: LogLine[] = [];
  private nextId = 0;
  /** The time of the newest line, and how many lines have that time. */
  private newest = { time: "", count: 0 };
  /** While a resumed stream repeats old lines: how many with the newest time are still to come. */
  private repeats: number | undefined;

  constructor(private readonly capacity = MAX_LINES) {}

  /** Prepares for a new stream, and returns its `sinceTime`, which has whole seconds only. */
  resume(): string | undefined {
    if (!this.newest.time) return undefined;
    this.repeats = this.newest.count;
    return this.newest.time.replace(/\.\d+/, "");
  }

  /** Appends lines of a stream with `timestamps=true`. */
  append(raw: string[]): void {
    const added: LogLine[] = [];
    for (const line of raw) {
      const [prefix = "", seconds, fraction = "", zone = ""] = TIMESTAMP.exec(line) ?? [];
      const time = seconds ? `${seconds}.${fraction.padEnd(9, "0")}${zone}` : "";
      if (time && this.isRepeat(time)) continue;
      if (time) this.newest = { time, count: time === this.newest.time ? this.newest.count + 1 : 1 };
      added.push({ id: this.nextId++, time, text: line.slice(prefix.length).replace(ESCAPES, "") });
    }
    if (added.length > 0) this.lines = this.lines.concat(added).slice(-this.capacity);
  }

  private isRepeat(time: string): boolean {
    if (this.repeats === undefined) return false;
    if (time < this.newest.time || (time === this.newest.time && this.repeats-- > 0)) return true;
    this.repeats = undefined;
    return false;
  }
}
