/** Label and field selectors: matching, and the syntax of query parameters. */
import type { LabelSelector } from "kubernetes-types/meta/v1";
import { isRecord, toText, valueAt } from "./object";

/** Formats a LabelSelector or a plain map of labels. An empty or malformed one gives `undefined`. */
export function formatSelector(selector: unknown): string | undefined {
  if (!isRecord(selector)) return undefined;
  const { matchLabels, matchExpressions } = selector;
  const isStructured = isRecord(matchLabels) || Array.isArray(matchExpressions);
  const labels = isStructured ? matchLabels : selector;
  const terms = Object.entries(isRecord(labels) ? labels : {}).map(([key, value]) => `${key}=${toText(value)}`);
  if (Array.isArray(matchExpressions)) terms.push(...matchExpressions.filter(isRecord).map(formatExpression));
  return terms.length > 0 ? terms.join(",") : undefined;
}

function formatExpression({ key, operator, values }: Record<string, unknown>): string {
  if (operator === "Exists") return toText(key);
  if (operator === "DoesNotExist") return `!${toText(key)}`;
  return `${toText(key)} ${toText(operator).toLowerCase()} (${Array.isArray(values) ? values.join(",") : ""})`;
}

export function fieldEquals(field: string, value: string): string {
  return `${field}=${value.replace(/[\\,=]/g, "\\$&")}`;
}

/** An empty selector matches everything, and a missing one nothing. */
export function matchesSelector(selector: LabelSelector | undefined, labels?: Record<string, string>): boolean {
  if (!selector) return false;
  const hasLabels = Object.entries(selector.matchLabels ?? {}).every(([key, value]) => valueAt(labels, key) === value);
  const meetsExpressions = (selector.matchExpressions ?? []).every(({ key, operator, values }) => {
    const label = valueAt(labels, key);
    const isListed = values?.some((value) => value === label);
    return { In: isListed, NotIn: !isListed, Exists: label !== undefined, DoesNotExist: label === undefined }[operator];
  });
  return hasLabels && meetsExpressions;
}
