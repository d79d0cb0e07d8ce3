/** Searching and sorting the rows of a table. */
import { parseQuantity } from "./quantity";

export type SortValue = string | number | undefined;

export interface Sort {
  column: string;
  descending: boolean;
}

/** `Age` or `-Age`, as in the URL. */
export function parseSort(text: string): Sort | undefined {
  return text ? { column: text.replace(/^-/, ""), descending: text.startsWith("-") } : undefined;
}

export function formatSort({ column, descending }: Sort): string {
  return descending ? `-${column}` : column;
}

/** Keeps the rows whose text contains every word of the query, ignoring case. */
export function searchRows<T>(rows: T[], query: string, textOf: (row: T) => string): T[] {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  if (words.length === 0) return rows;
  return rows.filter((row) => {
    const text = textOf(row).toLowerCase();
    return words.every((word) => text.includes(word));
  });
}

/** A stable sort. Quantities compare by value, `node-2` precedes `node-10`, and missing values come last. */
export function sortRows<T>(rows: T[], valueOf: (row: T) => SortValue, descending = false): T[] {
  const keyed = rows.map((row) => ({ row, key: sortKey(valueOf(row)) }));
  const direction = descending ? -1 : 1;
  keyed.sort(({ key: a }, { key: b }) => {
    if (a === b) return 0;
    if (a === undefined || b === undefined) return a === undefined ? 1 : -1;
    if (typeof a !== typeof b) return typeof a === "number" ? -1 : 1;
    return a < b ? -direction : direction;
  });
  return keyed.map(({ row }) => row);
}

function sortKey(value: SortValue): SortValue {
  if (typeof value !== "string") return Number.isNaN(value) ? undefined : value;
  if (value === "" || value === "<none>") return undefined;
  // Digits inside a word are part of a hash, not a number.
  return parseQuantity(value) ?? value.toLowerCase().replace(/\b\d+\b/g, (digits) => digits.padStart(10, "0"));
}
