import { SearchX, Tag } from "lucide-react";
import { useDeferredValue, useMemo, type ReactNode } from "react";
import { useInfo } from "../../api/queries";
import type { Row } from "../../core/collection";
import { titleOf, type Resource } from "../../core/resource";
import { formatSort, parseSort, searchRows } from "../../core/rows";
import { Button } from "../../ui/Button";
import { DataTable } from "../../ui/DataTable";
import { Checkbox, SearchField } from "../../ui/Fields";
import { Page } from "../../ui/Page";
import { Empty, Failed, Watched } from "../../ui/States";
import { useParameter } from "../../ui/useParameter";
import { NEWEST_FIRST } from "./eventColumns";
import { NamespacePicker } from "./NamespacePicker";
import { useList } from "./useList";

export function ListPage({ resource }: { resource: Resource }): ReactNode {
  const [namespace, setNamespace] = useParameter("namespace");
  const [labels, setLabels] = useParameter("labels");
  const [search, setSearch] = useParameter("search");
  const [sort, setSort] = useParameter("sort");
  const [wide, setWide] = useParameter("wide");
  const { snapshot, columns } = useList(resource, {
    namespace: namespace || undefined,
    labels: labels || undefined,
    wide: !!wide,
  });

  const query = useDeferredValue(search);
  const rows = useMemo(() => {
    // Numbers, such as ages, are for sorting only.
    const textOf = (row: Row) =>
      columns
        .map(({ value }) => value(row))
        .filter((value) => typeof value === "string")
        .join(" ");
    return searchRows(snapshot.rows, query, textOf);
  }, [snapshot.rows, columns, query]);

  const title = titleOf(resource);
  const ownNamespace = useInfo().data?.namespace ?? "default";
  const mayTryNamespace = snapshot.failure?.kind === "forbidden" && resource.namespaced && !namespace;
  const isFiltered = query !== "" || labels !== "";

  return (
    <Page
      title={title}
      detail={<Count shown={rows.length} total={snapshot.rows.length} loaded={snapshot.loaded} />}
      actions={<span className="faint">{resource.apiVersion}</span>}
    >
      <div className="toolbar">
        {resource.namespaced && <NamespacePicker value={namespace} onChange={setNamespace} />}
        <SearchField
          aria-label="Search"
          placeholder="Search"
          aria-keyshortcuts="/"
          value={search}
          onChange={(event) => setSearch(event.target.value)}
          onKeyDown={(event) => {
            if (event.key !== "ArrowDown") return;
            event.preventDefault();
            document.querySelector<HTMLElement>(".data-table [data-index] a")?.focus();
          }}
        />
        <LabelFilter key={labels} value={labels} onChange={setLabels} />
        <span className="spacer" />
        {snapshot.columns.some(({ priority }) => priority) && resource.id !== "events" && (
          <Checkbox checked={!!wide} onChange={(checked) => setWide(checked ? "1" : "")}>
            All columns
          </Checkbox>
        )}
      </div>
      <div className="panel">
        {mayTryNamespace ? (
          <Failed error={snapshot.failure}>
            <Button onClick={() => setNamespace(ownNamespace)}>Try the namespace {ownNamespace}</Button>
          </Failed>
        ) : (
          <Watched snapshot={snapshot}>
            {rows.length > 0 ? (
              <DataTable
                label={title}
                rows={rows}
                columns={columns}
                sort={parseSort(sort) ?? (resource.id === "events" ? NEWEST_FIRST : undefined)}
                onSort={(next) => setSort(formatSort(next))}
              />
            ) : isFiltered ? (
              <Empty icon={SearchX} title={`No ${title} match`}>
                <Button
                  onClick={() => {
                    setSearch("");
                    setLabels("");
                  }}
                >
                  Clear the filters
                </Button>
              </Empty>
            ) : (
              <Empty title={`No ${title}${resource.namespaced && namespace ? ` in ${namespace}` : ""}`} />
            )}
          </Watched>
        )}
      </div>
    </Page>
  );
}

function Count({ shown, total, loaded }: { shown: number; total: number; loaded: boolean }): ReactNode {
  if (!loaded && total === 0) return null;
  return (
    <span className="count" role="status" aria-label="Count">
      {shown < total && `${shown.toLocaleString("en")} of `}
      {total.toLocaleString("en")}
      {!loaded && ", loading…"}
    </span>
  );
}

/** The server evaluates the selector, so it is sent only when it is complete. */
function LabelFilter({ value, onChange }: { value: string; onChange: (labels: string) => void }): ReactNode {
  return (
    <SearchField
      icon={Tag}
      aria-label="Label selector"
      placeholder="Labels: app=web,tier!=db"
      defaultValue={value}
      onChange={({ target }) => {
        if (!target.value) onChange("");
      }}
      onBlur={({ target }) => onChange(target.value.trim())}
      onKeyDown={({ key, currentTarget }) => {
        if (key === "Enter") onChange(currentTarget.value.trim());
      }}
    />
  );
}
