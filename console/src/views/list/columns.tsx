/** The columns of a list, from the server's Table. */
import { Link } from "react-router";
import type { ColumnDefinition, Row } from "../../core/collection";
import { objectUrl } from "../../core/links";
import { nameOf, toText } from "../../core/object";
import { Age } from "../../ui/Age";
import { None, State } from "../../ui/Badge";
import type { Column } from "../../ui/DataTable";

export const namespaceColumn: Column<Row> = { name: "Namespace", value: ({ object }) => object.metadata?.namespace };

/** The server's ages would stand still, so they are computed here. */
export const ageColumn: Column<Row> = {
  name: "Age",
  width: 76,
  value: ({ object }) => -Date.parse(object.metadata?.creationTimestamp ?? ""),
  render: ({ object }) => <Age time={object.metadata?.creationTimestamp} />,
};

function nameColumn(resource: string): Column<Row> {
  return {
    name: "Name",
    minWidth: 260,
    value: ({ object }) => nameOf(object),
    render: ({ object }) => (
      <Link
        className="name"
        to={objectUrl(resource, object.metadata?.namespace, nameOf(object))}
        title={nameOf(object)}
      >
        {nameOf(object)}
      </Link>
    ),
  };
}

function cellColumn(resource: string, { name, description }: ColumnDefinition, index: number): Column<Row> {
  const text = ({ cells }: Row) => toText(cells[index]);
  const column = { name, description, value: text };
  if (name === "Status" || name === "Phase") return { ...column, render: (row) => <State state={text(row)} /> };
  if (name === "Ready") return { ...column, render: (row) => renderReady(text(row), row.cells.includes("Completed")) };
  if (resource !== "pods") return column;
  // "3 (5m ago)" would stand still too.
  if (name === "Restarts") return { ...column, width: 84, value: (row) => parseInt(text(row)) };
  if (name !== "Node") return column;
  return {
    ...column,
    render: (row) =>
      text(row) === "<none>" ? <None /> : <Link to={objectUrl("nodes", undefined, text(row))}>{text(row)}</Link>,
  };
}

function renderReady(text: string, isCompleted: boolean) {
  const [ready, desired] = text.split("/");
  return (
    <span className={desired !== undefined && ready !== desired && !isCompleted ? "short" : undefined}>{text}</span>
  );
}

/** Columns of `kubectl get -o wide` that are worth their space. */
const WIDE_COLUMNS: Record<string, string[]> = {
  pods: ["IP", "Node"],
  "deployments.apps": ["Images"],
  "statefulsets.apps": ["Images"],
  "jobs.batch": ["Images"],
};

interface Layout {
  showNamespace: boolean;
  wide: boolean;
  /** Columns that the server does not have. They precede the age. */
  extra: Column<Row>[];
}

export function tableColumns(resource: string, definitions: ColumnDefinition[], layout: Layout): Column<Row>[] {
  const omitted = ["Name", "Age", "Created At"];
  const isShown = ({ name, priority }: ColumnDefinition) =>
    !omitted.includes(name) && (!priority || layout.wide || WIDE_COLUMNS[resource]?.includes(name));
  return [
    nameColumn(resource),
    ...(layout.showNamespace ? [namespaceColumn] : []),
    ...definitions.flatMap((definition, index) =>
      isShown(definition) ? [cellColumn(resource, definition, index)] : [],
    ),
    ...layout.extra,
    ageColumn,
  ];
}
