import { expect, test } from "vitest";
import { Collection } from "./collection";

const pod = (name: string, resourceVersion: string) => ({ metadata: { name, namespace: "ns", resourceVersion } });
const table = (rest: object) => ({ kind: "Table", apiVersion: "meta.k8s.io/v1", ...rest });

test("pages and events build the current list", () => {
  const list = new Collection();
  expect(list.addPage({ metadata: { resourceVersion: "5", continue: "more" }, items: [pod("a", "1")] })).toBe("more");
  expect(list.addPage({ metadata: { resourceVersion: "5" }, items: [pod("b", "2")] })).toBe("");
  list.apply({ type: "MODIFIED", object: pod("a", "6") });
  list.apply({ type: "ADDED", object: pod("c", "7") });
  list.apply({ type: "DELETED", object: pod("b", "8") });
  expect([...list.rows.values()].map(({ object }) => object)).toEqual([pod("a", "6"), pod("c", "7")]);
  expect(list.resourceVersion).toBe("8");
});

test("a bookmark advances the version and changes no row", () => {
  const list = new Collection();
  expect(list.apply({ type: "BOOKMARK", object: { metadata: { name: "", resourceVersion: "9" } } })).toBe(false);
  expect([list.rows.size, list.resourceVersion]).toEqual([0, "9"]);
});

test("a Table keeps its columns through events that have none", () => {
  const list = new Collection();
  list.addPage(table({ columnDefinitions: [{ name: "Status" }], rows: null }));
  list.apply({ type: "ADDED", object: table({ rows: [{ cells: ["Running"], object: pod("a", "3") }] }) });
  expect(list.columns).toEqual([{ name: "Status" }]);
  expect(list.rows.get("ns/a")?.cells).toEqual(["Running"]);
  expect(list.resourceVersion).toBe("3");
});

test("a custom kind named Table is an ordinary object", () => {
  const list = new Collection();
  list.apply({ type: "ADDED", object: { apiVersion: "db.example/v1", kind: "Table", ...pod("users", "1") } });
  expect([...list.rows.keys()]).toEqual(["ns/users"]);
});

test("malformed items are skipped", () => {
  const list = new Collection();
  list.addPage({ items: [null, 7, { metadata: { name: 7 } }, pod("a", "1")] });
  expect([...list.rows.keys()]).toEqual(["ns/a"]);
});
