import { CircleCheck, CircleHelp, SearchX } from "lucide-react";
import { useDeferredValue, useMemo, useState, type ReactNode } from "react";
import { Link } from "react-router";
import { objectUrl } from "../../core/links";
import { nameOf } from "../../core/object";
import { needsAttention, SEVERITY, type Finding } from "../../core/overview";
import { searchRows, type Sort } from "../../core/rows";
import { State } from "../../ui/Badge";
import { DataTable, type Column } from "../../ui/DataTable";
import { SearchField } from "../../ui/Fields";
import { Empty, Loading } from "../../ui/States";
import { useParameter } from "../../ui/useParameter";
import { ageColumn } from "../list/columns";
import type { Section } from "./useSections";

interface Problem extends Finding, Pick<Section, "id" | "kind"> {
  key: string;
  rank: number;
}

const COLUMNS: Column<Problem>[] = [
  {
    name: "Name",
    minWidth: 200,
    value: ({ row }) => nameOf(row.object),
    render: ({ id, row: { object } }) => (
      <Link className="name" to={objectUrl(id, object.metadata?.namespace, nameOf(object))} title={nameOf(object)}>
        {nameOf(object)}
      </Link>
    ),
  },
  { name: "Kind", width: 110, value: ({ kind }) => kind },
  { name: "Namespace", value: ({ row }) => row.object.metadata?.namespace },
  {
    name: "State",
    width: 210,
    value: ({ rank }) => rank,
    render: ({ state, tone }) => <State state={state} tone={tone} />,
  },
  { name: "Detail", value: ({ detail }) => detail },
  { ...ageColumn, value: ({ row }) => ageColumn.value(row), render: ({ row }) => ageColumn.render?.(row) },
];

function problemsOf(sections: Section[]): Problem[] {
  return sections.flatMap(({ id, kind, findings }, index) =>
    findings.filter(needsAttention).map((finding) => ({
      ...finding,
      id,
      kind,
      key: `${id}/${finding.row.key}`,
      rank: SEVERITY[finding.tone] * sections.length + index,
    })),
  );
}

/** Everything that is not ready, the worst first. */
export function Attention({ sections }: { sections: Section[] }): ReactNode {
  const [sort, setSort] = useState<Sort>({ column: "State", descending: false });
  const [search, setSearch] = useParameter("search");
  const query = useDeferredValue(search);
  const problems = useMemo(() => problemsOf(sections), [sections]);
  const rows = useMemo(
    () => searchRows(problems, query, ({ row, kind, state, detail }) => `${row.key} ${kind} ${state} ${detail}`),
    [problems, query],
  );
  return (
    <section className="panel attention" aria-label="Needs attention">
      <div className="panel-bar">
        <h2>Needs attention</h2>
        {problems.length > 0 && <span className="count">{problems.length.toLocaleString("en")}</span>}
        <span className="spacer" />
        <SearchField
          aria-label="Search"
          placeholder="Search"
          aria-keyshortcuts="/"
          value={search}
          onChange={(event) => setSearch(event.target.value)}
        />
      </div>
      {rows.length > 0 ? (
        <DataTable label="Needs attention" rows={rows} columns={COLUMNS} sort={sort} onSort={setSort} />
      ) : problems.length > 0 ? (
        <Empty icon={SearchX} title="Nothing matches" />
      ) : (
        <NoProblems sections={sections} />
      )}
    </section>
  );
}

function NoProblems({ sections }: { sections: Section[] }): ReactNode {
  if (sections.some(({ snapshot }) => !snapshot.loaded && !snapshot.failure)) return <Loading />;
  const unknown = sections.filter(({ snapshot }) => snapshot.failure).map(({ kind }) => `${kind}s`);
  if (unknown.length === 0) return <Empty icon={CircleCheck} title="No node or workload needs attention" />;
  return (
    <Empty icon={CircleHelp} title="Not everything could be checked">
      <p>The current state of {new Intl.ListFormat("en").format(unknown)} is unknown.</p>
    </Empty>
  );
}
