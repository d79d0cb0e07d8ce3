import {
  Activity,
  Bell,
  Box,
  Boxes,
  CalendarClock,
  Database,
  FileText,
  Folder,
  Globe,
  HardDrive,
  KeyRound,
  Layers,
  LayoutDashboard,
  ListChecks,
  Network,
  Plus,
  Search,
  Server,
  Shapes,
  User,
  type LucideIcon,
} from "lucide-react";
import { useState, type ReactNode } from "react";
import { NavLink, useMatch, useSearchParams } from "react-router";
import { useInfo, useUserName } from "../api/queries";
import { useHealth } from "../api/useHealth";
import { NO_NAMESPACE } from "../core/links";
import { withQuery } from "../core/resource";
import { State } from "../ui/Badge";
import logo from "./logo.svg";
import { Palette } from "./Palette";
import { ThemeButton } from "./ThemeButton";
import { useShortcuts } from "./useShortcuts";

type Entry = [label: string, path: string, icon: LucideIcon];

const SECTIONS: Record<string, Entry[]> = {
  Cluster: [
    ["Overview", "/overview", LayoutDashboard],
    ["Control plane", "/control-plane", Activity],
    ["Nodes", "/resources/nodes", Server],
    ["Namespaces", "/resources/namespaces", Folder],
    ["Events", "/resources/events", Bell],
  ],
  Workloads: [
    ["Pods", "/resources/pods", Box],
    ["Deployments", "/resources/deployments.apps", Layers],
    ["StatefulSets", "/resources/statefulsets.apps", Database],
    ["DaemonSets", "/resources/daemonsets.apps", Boxes],
    ["Jobs", "/resources/jobs.batch", ListChecks],
    ["CronJobs", "/resources/cronjobs.batch", CalendarClock],
  ],
  "Network and data": [
    ["Services", "/resources/services", Network],
    ["Ingresses", "/resources/ingresses.networking.k8s.io", Globe],
    ["ConfigMaps", "/resources/configmaps", FileText],
    ["Secrets", "/resources/secrets", KeyRound],
    ["Volume claims", "/resources/persistentvolumeclaims", HardDrive],
  ],
  More: [
    ["All kinds", "/kinds", Shapes],
    ["Create", "/create", Plus],
  ],
};

/** The namespace of the last list, which links carry to the next one. A link to an object opened afresh sets it too. */
function useChosenNamespace(): string {
  const [parameters] = useSearchParams();
  const isList = useMatch("/resources/:id") !== null;
  const isOverview = useMatch("/overview") !== null;
  const ofObject = useMatch("/resources/:id/:namespace/*")?.params.namespace;
  const [chosen, setChosen] = useState(ofObject && ofObject !== NO_NAMESPACE ? ofObject : "");
  const inUrl = parameters.get("namespace") ?? (isList || isOverview ? "" : chosen);
  if (inUrl !== chosen) setChosen(inUrl);
  return inUrl;
}

export function Sidebar(): ReactNode {
  const namespace = useChosenNamespace();
  const [isSearching, setSearching] = useState(false);
  useShortcuts(setSearching);
  return (
    <aside className="sidebar">
      <div className="brand">
        <img src={logo} alt="" width={24} height={24} />
        Trireme
        <span className="spacer" />
        <ThemeButton />
      </div>
      <button type="button" className="go-to" aria-keyshortcuts="Control+K Meta+K" onClick={() => setSearching(true)}>
        <Search size={14} aria-hidden />
        Search…
        <kbd>Ctrl K</kbd>
      </button>
      {isSearching && <Palette namespace={namespace} onClose={() => setSearching(false)} />}
      <nav aria-label="Main">
        {Object.entries(SECTIONS).map(([section, entries]) => (
          <div key={section} role="group" aria-label={section}>
            <span aria-hidden>{section}</span>
            {entries.map(([label, path, Icon]) => (
              <NavLink key={path} to={withQuery(path, { namespace })}>
                <Icon size={15} aria-hidden />
                {label}
              </NavLink>
            ))}
          </div>
        ))}
      </nav>
      <Connection />
    </aside>
  );
}

function Connection(): ReactNode {
  const info = useInfo().data;
  const user = useUserName();
  const verdict = useHealth().cluster;
  return (
    <footer>
      <span className="row" role="status" aria-label="Cluster health">
        <State tone={verdict.tone} state={verdict.label} />
        <span className="spacer" />
        <span className="faint clip" title={info && `${info.server}, Trireme ${info.version}`}>
          {info?.server.replace("https://", "")}
        </span>
      </span>
      <span className="row muted">
        <User size={13} aria-hidden />
        <span className="clip" title={user}>
          {user}
        </span>
      </span>
    </footer>
  );
}
