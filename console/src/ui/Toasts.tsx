import { useSyncExternalStore, type ReactNode } from "react";
import { Notice } from "./States";

const VISIBLE_MS = 5000;

let message = "";
let timer: number | undefined;
const changes = new EventTarget();

function show(next: string): void {
  message = next;
  changes.dispatchEvent(new Event("change"));
}

function subscribe(listener: () => void): () => void {
  changes.addEventListener("change", listener);
  return () => changes.removeEventListener("change", listener);
}

/** Briefly reports that an action succeeded. Errors are shown where they happen, and stay. */
export function toast(text: string): void {
  show(text);
  clearTimeout(timer);
  timer = window.setTimeout(() => show(""), VISIBLE_MS);
}

export function Toasts(): ReactNode {
  const text = useSyncExternalStore(subscribe, () => message);
  return (
    <div className="toasts" aria-live="polite">
      {text && <Notice tone="good">{text}</Notice>}
    </div>
  );
}
