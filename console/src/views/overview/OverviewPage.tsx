import type { ReactNode } from "react";
import { useReadableNamespace, useStatus } from "../../api/queries";
import { useHealth } from "../../api/useHealth";
import { listUrl } from "../../core/links";
import { tally } from "../../core/overview";
import { plural } from "../../core/quantity";
import type { ClusterStatus } from "../../core/status";
import { Badge } from "../../ui/Badge";
import { Page } from "../../ui/Page";
import { Notice, Stale } from "../../ui/States";
import { Tile, type TileContent } from "../../ui/Tile";
import { useParameter } from "../../ui/useParameter";
import { NamespacePicker } from "../list/NamespacePicker";
import { Attention } from "./Attention";
import { useSections, type Section } from "./useSections";

export function OverviewPage(): ReactNode {
  const [chosen, setNamespace] = useParameter("namespace");
  const namespace = useReadableNamespace(chosen);
  const sections = useSections(namespace);
  const { controlPlane, cluster } = useHealth();
  const status = useStatus(5000).data?.status;
  const tiles = (isShown: (section: Section) => boolean) =>
    sections
      .filter(isShown)
      .map((section) => (
        <Tile
          key={section.id}
          label={`${section.kind}s`}
          to={listUrl(section.id, { namespace })}
          {...tileOf(section)}
        />
      ));
  return (
    <Page
      title="Overview"
      detail={<Badge tone={cluster.tone}>{cluster.label}</Badge>}
      actions={<NamespacePicker value={namespace ?? ""} onChange={setNamespace} />}
    >
      {cluster.reason && <Notice tone={cluster.tone}>{cluster.reason}</Notice>}
      <Stale error={sections.find(({ snapshot }) => snapshot.loaded && snapshot.failure)?.snapshot.failure} />
      <div className="tiles">
        <Tile
          label="Control plane"
          to="/control-plane"
          value={controlPlane.label}
          tone={controlPlane.tone}
          note={noteOf(status)}
        />
        {tiles((section) => !isWorkload(section))}
      </div>
      <div className="tiles">{tiles(isWorkload)}</div>
      <Attention sections={sections} />
    </Page>
  );
}

const isWorkload = ({ id }: Section) => id !== "nodes" && id !== "pods";

function noteOf(status: ClusterStatus | null | undefined): string {
  if (!status) return "no report";
  const { length } = status.troubles;
  return length > 0 ? plural(length, "alarm") : "no alarms";
}

function tileOf({ kind, snapshot: { loaded, failure }, findings }: Section): TileContent {
  if (!loaded && !failure) return { value: "…", note: "loading", tone: "neutral" };
  if (!loaded && failure) {
    const note = failure.kind === "forbidden" ? "you may not list them" : failure.message;
    return { value: "Unknown", note, tone: "neutral" };
  }
  const { good, total, tone, states } = tally(findings);
  const count = good.toLocaleString("en");
  const ready = kind === "Job" ? `${count} running` : `${count} of ${total.toLocaleString("en")} ready`;
  const value = findings.length > 0 ? ready : "None";
  if (failure) return { value, note: `last known: ${states || "none"}`, tone: tone === "good" ? "neutral" : tone };
  return { value, note: states, tone };
}
