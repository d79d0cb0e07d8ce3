/**
 * Streaming responses. Each takes a WebSocket, because all windows of a browser share six HTTP connections to a host.
 * `cli/src/console/socket.rs` describes the messages.
 */
import { Failure } from "../core/failure";
import { LineSplitter } from "../core/lines";
import { openSocket } from "./browser";
import { parseBody, request } from "./http";

const CONNECT_TIMEOUT_MS = 15_000;
const NORMAL_CLOSURE = 1000;

type Message = string | ArrayBuffer;

/** The messages of a socket. Throws unless the server closes it normally. */
async function* receive(url: string, signal: AbortSignal): AsyncGenerator<Message> {
  const socket = openSocket(url, "trireme.stream");
  const close = () => socket.close();
  const deadline = setTimeout(close, CONNECT_TIMEOUT_MS);
  const queue: (Message | Event)[] = [];
  let wake: (() => void) | undefined;
  const push = (item: Message | Event) => {
    queue.push(item);
    wake?.();
  };
  socket.onopen = () => clearTimeout(deadline);
  socket.onmessage = ({ data }: MessageEvent<Message>) => push(data);
  socket.onclose = push;
  signal.addEventListener("abort", push);
  try {
    while (!signal.aborted) {
      const item = queue.shift();
      if (item instanceof CloseEvent && item.code === NORMAL_CLOSURE) return;
      if (item instanceof Event) break;
      if (item === undefined) await new Promise<void>((resolve) => (wake = resolve));
      else yield item;
      if (item instanceof ArrayBuffer && socket.readyState === WebSocket.OPEN) socket.send("");
    }
  } finally {
    clearTimeout(deadline);
    signal.removeEventListener("abort", push);
    close();
  }
  // Browsers do not reveal why a socket failed. A request reports an expired token or a stopped console.
  await request("/console/info", { signal });
  throw new Failure(0, "The connection was lost.");
}

/** Yields the lines of a streaming response in batches, beginning with an empty one when the response starts. */
export async function* streamLines(url: string, maxLineLength: number, signal: AbortSignal): AsyncGenerator<string[]> {
  const decoder = new TextDecoder();
  const splitter = new LineSplitter(maxLineLength);
  let code = 0;
  let rejection = "";
  for await (const message of receive(url, signal)) {
    if (typeof message === "string") code = Number(message);
    const text = typeof message === "string" ? "" : decoder.decode(message, { stream: true });
    if (code < 300) yield splitter.push(text);
    else rejection += text;
  }
  if (code >= 300) throw Failure.fromStatus(code, parseBody(rejection));
  yield splitter.flush();
}
