/** The token of this console, the CSP nonce, and storage that a browser may deny. */

const TOKEN_KEY = "trireme.token";

type Area = "localStorage" | "sessionStorage";

export function readStorage(area: Area, key: string): string | undefined {
  try {
    return window[area].getItem(key) ?? undefined;
  } catch {
    return undefined;
  }
}

/** Stores or removes a value, and returns whether that worked. */
export function writeStorage(area: Area, key: string, value: string | undefined): boolean {
  try {
    if (value === undefined) window[area].removeItem(key);
    else window[area].setItem(key, value);
    return true;
  } catch {
    return false;
  }
}

let linkToken = "";

/** Moves the token from the address bar into storage, where other tabs find it. */
export function adoptToken(): void {
  const url = new URL(location.href);
  linkToken = url.searchParams.get("token") ?? "";
  if (!linkToken) return;
  writeStorage("localStorage", TOKEN_KEY, linkToken);
  url.searchParams.delete("token");
  history.replaceState(null, "", url);
}

/** Read for each request, so that opening a new link also revives older tabs. */
export const token = (): string => readStorage("localStorage", TOKEN_KEY) ?? linkToken;

/** A WebSocket to the console. It cannot have headers, so the token is a subprotocol. */
export function openSocket(path: string, protocol: string): WebSocket {
  const socket = new WebSocket(`ws://${location.host}${path}`, [protocol, `trireme.token.${token()}`]);
  socket.binaryType = "arraybuffer";
  return socket;
}

export const cspNonce = (): string => document.querySelector<HTMLMetaElement>("meta[name=csp-nonce]")?.content ?? "";
