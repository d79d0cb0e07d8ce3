/** Unsaved text. It survives navigation, and a reload unless it is secret. */
import { useState } from "react";
import { readStorage, writeStorage } from "../api/browser";

export interface Draft {
  /** The text that the edit began with. */
  base: string;
  text: string;
}

/** Drafts that are not in storage. The browser asks before it discards them. */
const unstored = new Map<string, Draft>();

window.addEventListener("beforeunload", (event) => {
  if ([...unstored.values()].some(({ base, text }) => base !== text)) event.preventDefault();
});

const SECRET = /\bkind"?\s*:\s*["']?Secret\b/;

function load(key: string): Draft | undefined {
  const stored = readStorage("sessionStorage", key);
  return unstored.get(key) ?? (stored ? (JSON.parse(stored) as Draft) : undefined);
}

function save(key: string, draft: Draft | undefined): void {
  unstored.delete(key);
  writeStorage("sessionStorage", key, undefined);
  if (!draft) return;
  const isSecret = SECRET.test(draft.base) || SECRET.test(draft.text);
  if (isSecret || !writeStorage("sessionStorage", key, JSON.stringify(draft))) unstored.set(key, draft);
}

export function useDraft(name: string): [Draft | undefined, (draft: Draft | undefined) => void] {
  const key = `trireme.draft.${name}`;
  const [draft, setDraft] = useState(() => load(key));
  const update = (next: Draft | undefined) => {
    save(key, next);
    setDraft(next);
  };
  return [draft, update];
}
