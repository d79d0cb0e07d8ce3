import { SearchX } from "lucide-react";
import { lazy, useState, type ComponentType, type ReactNode } from "react";
import { Link } from "react-router";
import { useWatch } from "../../api/useWatch";
import { stateOf, toneOf } from "../../core/health";
import { listUrl, objectUrl } from "../../core/links";
import { valueAt, type KubeObject } from "../../core/object";
import { titleOf, type Resource } from "../../core/resource";
import { Badge } from "../../ui/Badge";
import { Boundary } from "../../ui/Boundary";
import { Page } from "../../ui/Page";
import { Empty, Failed, Loading, Notice, Stale } from "../../ui/States";
import { Actions } from "../actions/Actions";
import { hasRollouts, type Subject } from "../subject";
import { EventsTab } from "./EventsTab";
import { LogsTab } from "./LogsTab";
import { RelatedTab } from "./RelatedTab";
import { RolloutTab } from "./RolloutTab";
import { SummaryTab } from "./summary/SummaryTab";
import { TerminalTab } from "./TerminalTab";

const YamlTab = lazy(async () => ({ default: (await import("./YamlTab")).YamlTab }));

interface Tab {
  path: string;
  label: string;
  view: ComponentType<Subject>;
  appliesTo?: (subject: Subject) => boolean;
}

const isPod = ({ resource }: Subject) => resource.id === "pods";
const hasPods = ({ resource, object }: Subject) =>
  ["apps", "batch"].includes(resource.group) && !!valueAt(object, "spec", "selector");

const TABS: Tab[] = [
  { path: "", label: "Summary", view: SummaryTab },
  { path: "rollout", label: "Rollout", view: RolloutTab, appliesTo: ({ resource }) => hasRollouts(resource) },
  { path: "related", label: "Related", view: RelatedTab },
  { path: "events", label: "Events", view: EventsTab },
  { path: "logs", label: "Logs", view: LogsTab, appliesTo: (subject) => isPod(subject) || hasPods(subject) },
  { path: "terminal", label: "Terminal", view: TerminalTab, appliesTo: isPod },
  { path: "yaml", label: "YAML", view: YamlTab },
];

interface Props {
  resource: Resource;
  namespace: string | undefined;
  name: string;
  tab: string;
}

export function ObjectPage({ resource, namespace, name, tab }: Props): ReactNode {
  const { rows, loaded, failure } = useWatch({ resource, namespace, name });
  const live = rows[0]?.object;
  // A deleted object stays on the page, with its log and any edit.
  const [last, setLast] = useState<KubeObject>();
  if (live && live !== last) setLast(live);

  const trail = (
    <>
      <Link to={listUrl(resource.id)}>{titleOf(resource)}</Link>
      {namespace && <Link to={listUrl(resource.id, { namespace })}>{namespace}</Link>}
    </>
  );
  if (!last) {
    return (
      <Page title={name} trail={trail}>
        <div className="panel">
          {failure ? (
            <Failed error={failure} />
          ) : loaded ? (
            <Empty icon={SearchX} title={`This ${resource.kind} does not exist`} />
          ) : (
            <Loading />
          )}
        </div>
      </Page>
    );
  }

  // The items of a list lack these two.
  const subject = { resource, object: { ...last, apiVersion: resource.apiVersion, kind: resource.kind } };
  const isDeleted = loaded && !live;
  const state = isDeleted ? "Deleted" : stateOf(resource.id, subject.object);
  const tabs = TABS.filter(({ appliesTo }) => appliesTo?.(subject) ?? true);
  const View = tabs.find(({ path }) => path === tab)?.view ?? SummaryTab;
  return (
    <Page
      title={name}
      trail={trail}
      detail={state && <Badge tone={toneOf(state)}>{state.replace(",", ", ")}</Badge>}
      actions={live && <Actions {...subject} />}
    >
      <nav className="tabs" aria-label="Views of the object">
        {tabs.map(({ path, label, view }) => (
          <Link
            key={path}
            to={objectUrl(resource.id, namespace, name, path)}
            aria-current={view === View ? "page" : undefined}
          >
            {label}
          </Link>
        ))}
      </nav>
      <Stale error={failure} />
      {isDeleted && <Notice tone="warn">This {resource.kind} was deleted. Showing its last state.</Notice>}
      <Boundary key={tab} resetKey={last}>
        <View {...subject} />
      </Boundary>
    </Page>
  );
}
