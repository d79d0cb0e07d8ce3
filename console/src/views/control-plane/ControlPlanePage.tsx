import type { ReactNode } from "react";
import { useStatus } from "../../api/queries";
import { useHealth } from "../../api/useHealth";
import { leaderName, roleName, storeLeader, toleranceOf, type Verdict } from "../../core/controlPlane";
import { Failure } from "../../core/failure";
import type { ClusterStatus, ConsoleStatus } from "../../core/status";
import { Badge } from "../../ui/Badge";
import { Page } from "../../ui/Page";
import { Failed, Loading, Notice, Stale } from "../../ui/States";
import { Tile, type TileContent } from "../../ui/Tile";
import { Elections } from "./Elections";
import { Alarms, ApiServers, Backups, Certificates } from "./Inventory";
import { Masters } from "./Masters";
import { RoundTrips, Survival } from "./Topology";
import { Traffic } from "./Traffic";

export function ControlPlanePage(): ReactNode {
  const { data, error } = useStatus(1000);
  const verdict = useHealth().cluster;
  return (
    <Page title="Control plane" detail={<Badge tone={verdict.tone}>{verdict.label}</Badge>}>
      {data && <Stale error={error} />}
      <div className="scroll stack">
        {data ? <Dashboard report={data} verdict={verdict} /> : error ? <Failed error={error} /> : <Loading />}
      </div>
    </Page>
  );
}

/** The members come first and alarms after them, so that no button moves when a master fails. */
function Dashboard({ report, verdict }: { report: ConsoleStatus; verdict: Verdict }): ReactNode {
  const { status, error } = report;
  return (
    <>
      {status ? (
        <Leaders status={status} />
      ) : error ? (
        <Failed error={new Failure(503, error, "Disconnected")} />
      ) : (
        <Loading />
      )}
      <Masters report={report} />
      {verdict.reason && <Notice tone={verdict.tone}>{verdict.reason}</Notice>}
      {status && <Alarms status={status} />}
      <Traffic samples={report.traffic} />
      <Elections report={report} />
      {status && (
        <>
          {status.topology && (
            <div className="halves">
              <RoundTrips topology={status.topology} />
              <Survival topology={status.topology} />
            </div>
          )}
          <div className="halves">
            <ApiServers status={status} />
            <Certificates status={status} />
          </div>
          {status.backups && <Backups backups={status.backups} />}
        </>
      )}
    </>
  );
}

function storeTile(status: ClusterStatus): TileContent {
  if (status.members.length === 0) return { value: "Unknown", note: "needs the store's credentials", tone: "neutral" };
  if (status.quorum.split) return { value: "Split", note: "writes are not accepted", tone: "bad" };
  const leader = storeLeader(status);
  if (!leader) return { value: "No leader", note: "writes are not accepted", tone: "bad" };
  return {
    value: leaderName(status, leader.endpoint),
    note: `term ${leader.term ?? 0}, revision ${(leader.revision ?? 0).toLocaleString("en")}`,
  };
}

function leaseTile(status: ClusterStatus, name: string): TileContent {
  const lease = status.leaders.find((candidate) => candidate.lease === name);
  if (!lease || lease.error)
    return { value: "Unknown", note: lease?.error ?? "no Lease could be read", tone: "neutral" };
  const { holder, secondsSinceRenewal = 0, leaseDurationSeconds = 0 } = lease;
  if (!holder) return { value: "No leader", note: "the Lease is free", tone: "warn" };
  const tone = secondsSinceRenewal > leaseDurationSeconds ? "bad" : "good";
  return { value: leaderName(status, holder), note: `Lease renewed ${secondsSinceRenewal} s ago`, tone };
}

function Leaders({ status }: { status: ClusterStatus }): ReactNode {
  const tolerance = toleranceOf(status);
  return (
    <div className="tiles">
      <Tile label="Store leader" {...storeTile(status)} />
      {["kube-controller-manager", "kube-scheduler"].map((lease) => (
        <Tile key={lease} label={roleName(lease)} {...leaseTile(status, lease)} />
      ))}
      <Tile
        label="Survives the loss of"
        value={tolerance?.label ?? "Unknown"}
        tone={tolerance?.tone ?? "neutral"}
        note={tolerance ? (tolerance.reason ?? "with the members that are up") : "needs the store's credentials"}
      />
    </div>
  );
}
