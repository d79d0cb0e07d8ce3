import { SearchX } from "lucide-react";
import { lazy, type ReactNode } from "react";
import { Link, Navigate, Route, Routes, useLocation, useParams } from "react-router";
import { useCatalog, useInfo } from "../api/queries";
import { Failure } from "../core/failure";
import { NO_NAMESPACE } from "../core/links";
import { Boundary } from "../ui/Boundary";
import { Page } from "../ui/Page";
import { Empty, Failed, Loading } from "../ui/States";
import { Toasts } from "../ui/Toasts";
import { KindsPage } from "../views/KindsPage";
import { ListPage } from "../views/list/ListPage";
import { ObjectPage } from "../views/object/ObjectPage";
import { OverviewPage } from "../views/overview/OverviewPage";
import { Sidebar } from "./Sidebar";

const ControlPlanePage = lazy(async () => ({
  default: (await import("../views/control-plane/ControlPlanePage")).ControlPlanePage,
}));
const CreatePage = lazy(async () => ({ default: (await import("../views/CreatePage")).CreatePage }));

export function App(): ReactNode {
  const { pathname } = useLocation();
  const { data, error } = useInfo();
  // Nearly every link needs the catalog, and it is slow to load during an outage.
  useCatalog();
  if (!data && Failure.from(error).kind === "token") return <Failed error={error} />;
  return (
    <div className="app">
      <a className="skip-link" href="#main">
        Skip to the content
      </a>
      <Sidebar />
      <main id="main" tabIndex={-1}>
        <Boundary resetKey={pathname}>
          <Routes>
            <Route index element={<Navigate to="/overview" replace />} />
            <Route path="overview" element={<OverviewPage />} />
            <Route path="control-plane" element={<ControlPlanePage />} />
            <Route path="kinds" element={<KindsPage />} />
            <Route path="create" element={<CreatePage />} />
            <Route path="resources/:id" element={<ResourceRoute />} />
            <Route path="resources/:id/:namespace/:name/:tab?" element={<ResourceRoute />} />
            <Route path="*" element={<NotFound title="There is no such page" />} />
          </Routes>
        </Boundary>
      </main>
      <Toasts />
    </div>
  );
}

function ResourceRoute(): ReactNode {
  const { id = "", namespace, name, tab = "" } = useParams();
  const { data, error } = useCatalog();
  const resource = data?.resources.find((candidate) => candidate.id === id);
  if (!data) return <Page title={id}>{error ? <Failed error={error} /> : <Loading />}</Page>;
  if (!resource) return <NotFound title={`The cluster serves no resource ${id}`} />;
  if (!name) return <ListPage key={id} resource={resource} />;
  const scope = namespace === NO_NAMESPACE || !resource.namespaced ? undefined : namespace;
  return <ObjectPage key={[id, scope, name].join("/")} resource={resource} namespace={scope} name={name} tab={tab} />;
}

function NotFound({ title }: { title: string }): ReactNode {
  return (
    <Page title="Not found">
      <div className="panel">
        <Empty icon={SearchX} title={title}>
          <Link to="/kinds">Show all kinds</Link>
        </Empty>
      </div>
    </Page>
  );
}
