import { expect, test } from "vitest";
import { searchNames } from "./search";

const list = (resource: string, ...names: string[]) => ({
  resource,
  rows: names.map((name) => ({ key: name, object: { metadata: { name } }, cells: [] })),
});
const search = (query: string) =>
  searchNames([list("deploy", "old-web", "web-api", "db"), list("pod", "web-1", "web")], query).map(
    ({ resource, row }) => `${resource}/${row.key}`,
  );

test("an exact name precedes prefixes, and those precede other matches", () => {
  expect(search(" Web ")).toEqual(["pod/web", "deploy/web-api", "pod/web-1", "deploy/old-web"]);
});

test("every word must occur literally", () => {
  expect(search("api web")).toEqual(["deploy/web-api"]);
  expect(search("w.b")).toEqual([]);
});
