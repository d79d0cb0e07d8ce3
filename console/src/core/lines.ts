/** Splits a stream of text into lines of bounded length. */

export class LineSplitter {
  private partial = "";

  /** Text beyond `limit` characters of a line is replaced by an ellipsis. */
  constructor(private readonly limit: number) {}

  /** Returns the lines that `chunk` completes. */
  push(chunk: string): string[] {
    const lines = chunk.split("\n");
    lines[0] = this.partial + (lines[0] ?? "");
    const bounded = lines.map((line) => (line.length > this.limit ? `${line.slice(0, this.limit)}…` : line));
    this.partial = bounded.pop() ?? "";
    return bounded;
  }

  /** Returns the last line, if the stream did not end with a newline. */
  flush(): string[] {
    const rest = this.partial;
    this.partial = "";
    return rest ? [rest] : [];
  }
}
