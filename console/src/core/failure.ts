/** A failed request, classified by what the user can do about it. */
import { isRecord } from "./object";

export type FailureKind = "token" | "unauthorized" | "forbidden" | "not-found" | "disconnected" | "cached" | "other";

export class Failure extends Error {
  /** `code` is the HTTP status, or 0 if no response arrived. */
  constructor(
    readonly code: number,
    message: string,
    readonly reason = "",
  ) {
    super(message);
  }

  /** From the body of a response, which is normally a Status. */
  static fromStatus(code: number, body: unknown): Failure {
    const { message, reason } = isRecord(body) ? body : { message: body, reason: "" };
    const text = typeof message === "string" && message ? message : `The request failed with status ${code}.`;
    return new Failure(code, text, typeof reason === "string" ? reason : "");
  }

  static from(error: unknown): Failure {
    if (error instanceof Failure) return error;
    return new Failure(400, error instanceof Error ? error.message : String(error));
  }

  get kind(): FailureKind {
    if (this.reason === "ConsoleToken") return "token";
    if (this.reason === "Cached") return "cached";
    if (this.code === 0 || this.reason === "Disconnected") return "disconnected";
    if (this.code === 401) return "unauthorized";
    if (this.code === 403) return "forbidden";
    return this.code === 404 ? "not-found" : "other";
  }

  /** Whether the same request may succeed in a moment. */
  get isTransient(): boolean {
    return this.code === 0 || this.code === 429 || this.code >= 500;
  }
}
