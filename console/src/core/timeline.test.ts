import { expect, test } from "vitest";
import { formatMs, ticks } from "./timeline";

test("the axis has round times at every scale", () => {
  const axis = (total: number): string => ticks(total).map(formatMs).join(", ");
  expect(axis(0)).toBe("0s");
  expect(axis(180)).toBe("0s, 50ms, 100ms, 150ms");
  expect(axis(2000)).toBe("0s, 500ms, 1s, 1.5s");
  expect(axis(250_000)).toBe("0s, 1m 0s, 2m 0s, 3m 0s");
});
