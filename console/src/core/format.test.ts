/** Quantities, ages, selectors, names and the order of rows. */
import { expect, test } from "vitest";
import { formatBytes, formatCpu, parseQuantity } from "./quantity";
import { apiPath, titleOf } from "./resource";
import { searchRows, sortRows } from "./rows";
import { decodedLength, decodeText } from "./secret";
import { fieldEquals, formatSelector } from "./selector";
import { backoff, formatAge } from "./time";

test("quantities are parsed", () => {
  const texts = ["250m", "1.5Gi", "2k", "1e3", "1E", ".5", "", "Gi", "1K", "1 Gi"];
  expect(texts.map(parseQuantity)).toEqual([0.25, 1.5 * 2 ** 30, 2000, 1000, 1e18, 0.5, ...Array<undefined>(4)]);
});

test("amounts are formatted", () => {
  expect([0, 0.0004, 0.1 + 0.2, 2.5].map(formatCpu)).toEqual(["0", "1m", "300m", "2.5"]);
  expect([0, 1023, 1536, 2 ** 34].map(formatBytes)).toEqual(["0 B", "1,023 B", "1.5 KiB", "16 GiB"]);
});

test("ages look like kubectl's", () => {
  const seconds = [-5, 119, 330, 10_000, 12_000, 180_000, 1e6, 1e8];
  expect(seconds.map((s) => formatAge(s * 1000))).toEqual([
    "0s",
    "119s",
    "5m30s",
    "166m",
    "3h20m",
    "2d2h",
    "11d",
    "3y62d",
  ]);
});

test("the backoff doubles up to a limit", () => {
  expect([1, 2, 3, 2000].map((failures) => backoff(failures, 0))).toEqual([250, 500, 1000, 8000]);
});

test("selectors use the syntax of the API", () => {
  const matchExpressions = [
    { key: "tier", operator: "NotIn", values: ["a", "b"] },
    { key: "old", operator: "DoesNotExist" },
  ];
  expect(formatSelector({ matchLabels: { app: "web" }, matchExpressions })).toBe("app=web,tier notin (a,b),!old");
  expect(formatSelector({ app: "web" })).toBe("app=web");
  expect(formatSelector({})).toBeUndefined();
  expect(fieldEquals("metadata.name", "a,b=c")).toBe("metadata.name=a\\,b\\=c");
});

test("names are escaped in paths", () => {
  expect(apiPath({ apiVersion: "v1", plural: "pods" }, "ns", "a?b#c")).toBe("/api/v1/namespaces/ns/pods/a%3Fb%23c");
});

test("titles keep the capitals of the kind", () => {
  expect(titleOf({ kind: "NetworkPolicy", plural: "networkpolicies" })).toBe("NetworkPolicies");
  expect(titleOf({ kind: "PodMetrics", plural: "pods" })).toBe("PodMetrics");
});

test("rows sort naturally, with missing values last in both directions", () => {
  const sort = (values: string[], descending?: boolean) => sortRows(values, (value) => value, descending);
  expect(sort(["node-10", "<none>", "node-2"])).toEqual(["node-2", "node-10", "<none>"]);
  expect(sort(["", "500Mi", "2Gi"], true)).toEqual(["2Gi", "500Mi", ""]);
});

test("a search needs every word", () => {
  expect(searchRows(["web Running", "web Pending", "db Running"], " run  WEB", (row) => row)).toEqual(["web Running"]);
});

test("binary values of Secrets are not taken for text", () => {
  expect(["w6k=", "/w==", "AA=="].map(decodeText)).toEqual(["é", undefined, undefined]);
  expect(decodedLength("w6k=")).toBe(2);
});
