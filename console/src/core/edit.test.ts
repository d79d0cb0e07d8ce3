import { expect, test } from "vitest";
import { mergePatch, planEdit } from "./edit";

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
