/** Label and field selectors in the syntax of query parameters. */
import { isRecord, toText } from "./object";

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
