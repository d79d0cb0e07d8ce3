/** YAML as kubectl reads and writes it: version 1.1, so that `yes` is a boolean and `0644` is octal. */
import { parseAllDocuments, stringify, type Tags } from "yaml";
import { isRecord, type KubeObject } from "./object";

/** kubectl reads dates and `12:30` as strings. */
function withoutTimes(tags: Tags): Tags {
  return tags.filter((tag) => typeof tag === "string" || !(tag.tag.endsWith(":timestamp") || tag.format === "TIME"));
}

/** By default the string `<<` is written as a merge key. */
function quotingMergeKey(tags: Tags): Tags {
  return tags.map((tag) =>
    typeof tag !== "string" && tag.tag.endsWith(":merge") ? { ...tag, identify: () => false } : tag,
  );
}

export function toYaml(value: unknown): string {
  return stringify(value, {
    version: "1.1",
    customTags: quotingMergeKey,
    lineWidth: 0,
    indentSeq: false,
    sortMapEntries: true,
    aliasDuplicateObjects: false,
  });
}

export function objectToYaml(object: KubeObject): string {
  return toYaml({ ...object, metadata: { ...object.metadata, managedFields: undefined } });
}

/** JSON would silently turn these into null. */
function rejectNonFinite(key: unknown, value: unknown): unknown {
  if (typeof value === "number" && !Number.isFinite(value)) throw new Error(`${String(key)} is not a finite number.`);
  return value;
}

/** The objects of a manifest. Errors name the line. */
export function parseObjects(text: string): KubeObject[] {
  return parseAllDocuments(text, { version: "1.1", customTags: withoutTimes }).flatMap((document, index) => {
    const problem = document.errors[0] ?? document.warnings[0];
    if (problem) throw new Error(problem.message);
    const value: unknown = document.toJS({ reviver: rejectNonFinite });
    if (value === null) return [];
    if (!isRecord(value)) throw new Error(`Document ${index + 1} is not an object.`);
    const objects: unknown[] = value.kind === "List" && Array.isArray(value.items) ? value.items : [value];
    return objects.map((object) => {
      if (isRecord(object) && typeof object.apiVersion === "string" && typeof object.kind === "string") return object;
      throw new Error(`Document ${index + 1} needs an apiVersion and a kind.`);
    });
  });
}

export function parseObject(text: string): KubeObject {
  const [object, ...more] = parseObjects(text);
  if (!object || more.length > 0) throw new Error("The text must hold exactly one object.");
  return object;
}
