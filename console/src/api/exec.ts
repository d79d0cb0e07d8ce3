/** A shell in a container, over the WebSocket protocol of `kubectl exec`. Each message begins with its channel. */
import { toText, valueAt } from "../core/object";
import { apiPath, PODS } from "../core/resource";
import { openSocket } from "./browser";

const [STDIN, STDOUT, STDERR, STATUS, RESIZE] = [0, 1, 2, 3, 4];
const CONNECT_TIMEOUT_MS = 15_000;
const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];

export interface ShellTarget {
  namespace: string;
  pod: string;
  container: string;
}

export interface ShellEvents {
  onOpen: () => void;
  onOutput: (bytes: Uint8Array) => void;
  onClose: (message: string) => void;
}

export interface Shell {
  write: (text: string) => void;
  resize: (columns: number, rows: number) => void;
  close: () => void;
}

function describeExit(status: string): string {
  try {
    return toText(valueAt(JSON.parse(status), "message")) || "The shell has exited.";
  } catch {
    return status;
  }
}

export function openShell({ namespace, pod, container }: ShellTarget, events: ShellEvents): Shell {
  const query = new URLSearchParams({ container, stdin: "true", stdout: "true", tty: "true" });
  for (const word of SHELL) query.append("command", word);
  const url = `/k8s${apiPath(PODS, namespace, pod)}/exec?${query.toString()}`;
  const socket = openSocket(url, "v5.channel.k8s.io");

  // Browsers do not reveal the response to a failed handshake.
  let outcome = "Cannot open a shell. The node may be unreachable, or hollow.";
  const deadline = setTimeout(() => socket.close(), CONNECT_TIMEOUT_MS);
  socket.onopen = () => {
    clearTimeout(deadline);
    outcome = "The connection was lost.";
    events.onOpen();
  };
  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
    const bytes = new Uint8Array(data);
    const payload = bytes.subarray(1);
    if (bytes[0] === STDOUT || bytes[0] === STDERR) events.onOutput(payload);
    if (bytes[0] === STATUS && payload.length > 0) outcome = describeExit(new TextDecoder().decode(payload));
  };
  socket.onclose = () => {
    clearTimeout(deadline);
    events.onClose(outcome);
  };

  const send = (channel: number, text: string) => {
    if (socket.readyState === WebSocket.OPEN)
      socket.send(new TextEncoder().encode(String.fromCharCode(channel) + text));
  };
  return {
    write: (text) => send(STDIN, text),
    resize: (columns, rows) => send(RESIZE, JSON.stringify({ Width: columns, Height: rows })),
    close: () => {
      clearTimeout(deadline);
      socket.onclose = socket.onmessage = null;
      socket.close();
    },
  };
}
