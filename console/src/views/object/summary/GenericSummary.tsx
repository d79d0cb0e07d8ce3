import type { ReactNode } from "react";
import { isRecord, toText } from "../../../core/object";
import { None } from "../../../ui/Badge";
import { Card, Facts, type Fact } from "../../../ui/Card";
import type { Subject } from "../../subject";
import { LongText } from "./Metadata";

const MAX_FIELDS = 100;

/** The leaves of a value, by path. Lists of scalars are one leaf. */
function leaves(value: unknown, path: string): [string, string][] {
  if (isRecord(value))
    return Object.entries(value).flatMap(([key, inner]) => leaves(inner, path ? `${path}.${key}` : key));
  if (!Array.isArray(value)) return value == null ? [] : [[path, toText(value)]];
  if (!value.some(isRecord)) return [[path, value.map((item) => toText(item) || '""').join(", ")]];
  return value.flatMap((inner, index) => leaves(inner, `${path}[${index}]`));
}

/** The fields of any kind. Metadata and conditions have their own cards. */
export function GenericSummary({ resource, object }: Subject): ReactNode {
  const fields = leaves({ ...object, apiVersion: null, kind: null, metadata: null }, "").filter(
    ([path]) => !path.startsWith("status.conditions["),
  );
  return (
    <Card title={resource.kind}>
      <div className="field-paths">
        <Facts
          facts={fields.slice(0, MAX_FIELDS).map(([path, text]): Fact => [path, <LongText key={path} text={text} />])}
        />
        {fields.length > MAX_FIELDS && <None>{`The YAML has ${fields.length - MAX_FIELDS} more fields.`}</None>}
      </div>
    </Card>
  );
}
