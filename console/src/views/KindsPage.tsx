import { SearchX } from "lucide-react";
import type { ReactNode } from "react";
import { Link } from "react-router";
import { useCatalog } from "../api/queries";
import { listUrl } from "../core/links";
import { searchResources, titleOf } from "../core/resource";
import { Card } from "../ui/Card";
import { SearchField } from "../ui/Fields";
import { Page } from "../ui/Page";
import { Empty, Failed, Loading, Notice } from "../ui/States";
import { useParameter } from "../ui/useParameter";

/** Every kind that the cluster serves, by API group. */
export function KindsPage(): ReactNode {
  const { data, error } = useCatalog();
  const [search, setSearch] = useParameter("search");
  const [namespace] = useParameter("namespace");
  const resources = searchResources(data?.resources ?? [], search);
  const groups = [...new Set(resources.map(({ group }) => group))];
  return (
    <Page title="All kinds" detail={data && <span className="count">{resources.length}</span>}>
      <div className="toolbar">
        <SearchField
          aria-label="Search"
          placeholder="Search"
          aria-keyshortcuts="/"
          value={search}
          onChange={(event) => setSearch(event.target.value)}
        />
      </div>
      <div className="scroll stack">
        {!data && (error ? <Failed error={error} /> : <Loading />)}
        {data && data.unavailable.length > 0 && (
          <Notice tone="warn">These APIs do not respond: {data.unavailable.join(", ")}</Notice>
        )}
        {data && groups.length === 0 && <Empty icon={SearchX} title="No kinds match" />}
        <div className="kind-groups">
          {groups.map((group) => (
            <Card key={group} title={group || "core"}>
              <ul>
                {resources
                  .filter((resource) => resource.group === group)
                  .map((resource) => (
                    <li key={resource.id}>
                      <Link to={listUrl(resource.id, { namespace })}>{titleOf(resource)}</Link>
                      <span className="faint">{resource.shortNames.join(", ")}</span>
                    </li>
                  ))}
              </ul>
            </Card>
          ))}
        </div>
      </div>
    </Page>
  );
}
