import { expect, test } from "vitest";
import { mergePatch, planEdit } from "./edit";
import { parseObject, parseObjects, toYaml } from "./yaml";

const object = (data: object, metadata = {}) => ({
  apiVersion: "v1",
  kind: "X",
  metadata: { name: "x", uid: "1", resourceVersion: "1", ...metadata },
  data,
});

test("a merge patch has only the changes", () => {
  const before = { same: [1], gone: 1, list: [1, 2], inner: { a: 1, b: 1 } };
  const after = { same: [1], list: [2], inner: { a: 1, b: 2 }, constructor: {} };
  expect(mergePatch(before, after)).toEqual({ gone: null, list: [2], inner: { b: 2 }, constructor: {} });
});

test("a concurrent change to another field is kept, and the patch locks the version that was checked", () => {
  const plan = planEdit(
    object({ a: 1, b: 1 }),
    object({ a: 2, b: 1 }),
    object({ a: 1, b: 3 }, { resourceVersion: "7" }),
  );
  expect(plan).toEqual({
    patch: { type: "merge", body: { data: { a: 2 }, metadata: { resourceVersion: "7" } } },
    overwritten: {},
  });
});

test("a concurrent change to the same field is a conflict, unless it is the same change", () => {
  const plan = planEdit(object({ a: 1, b: 1, c: 1 }), object({ a: 2, b: 2 }), object({ a: 3, b: 2, c: 4 }));
  expect(plan.overwritten).toEqual({ "data.a": 3, "data.c": 4 });
});

test("a recreated object is a conflict", () => {
  expect(Object.values(planEdit(object({}), object({ a: 1 }), object({}, { uid: "2" })).overwritten)).toEqual(["2"]);
});

test("an edit must change something, and not the identity", () => {
  expect(() => planEdit(object({}), object({}), object({}))).toThrow("Nothing has changed");
  expect(() => planEdit(object({}), object({}, { name: "y" }), object({}))).toThrow("metadata.name cannot be changed");
});

test("strings that look like other types survive YAML", () => {
  const texts = [
    "yes",
    "n",
    "0644",
    "1e3",
    "12:30",
    "2026-01-01",
    "null",
    "",
    " a\n b\n",
    "a\r\nb",
    "<<",
    "\u2028",
    "\x1b[0m",
  ];
  const original = object(Object.fromEntries(texts.map((text) => [text, text])));
  expect(parseObject(toYaml(original))).toEqual(original);
});

test("YAML is read as kubectl reads it", () => {
  const text = "\ufeffapiVersion: v1\r\nkind: X\r\ndata: {mode: 0644, flag: yes, day: 2026-01-01, at: 12:30}\r\n";
  expect(parseObject(text)).toHaveProperty("data", { mode: 420, flag: true, day: "2026-01-01", at: "12:30" });
  expect(
    parseObjects(`---\n# nothing\n---\n${JSON.stringify({ kind: "List", items: [object({}), object({})] })}`),
  ).toHaveLength(2);
});

test.each([
  ["a: 1\na: 2", "line 2"],
  ["a: [", "line 1"],
  ["- 1", "not an object"],
  ["kind: X", "needs an apiVersion"],
  ["a: .inf", "not a finite number"],
  ["", "exactly one object"],
])("%j is rejected", (text, message) => {
  expect(() => parseObject(text)).toThrow(message);
});
