/** Alarms, API servers, certificates and backups. */
import type { ReactNode } from "react";
import { formatBytes, plural } from "../../core/quantity";
import type { ApiServer, Backup, ClusterStatus, Finding } from "../../core/status";
import { formatAge } from "../../core/time";
import { Age } from "../../ui/Age";
import { None, State } from "../../ui/Badge";
import { Card, PlainTable } from "../../ui/Card";
import { Notice } from "../../ui/States";

const textOf = ({ subject, message, remedy }: Finding): string =>
  `${subject && `${subject}: `}${message}${remedy && `; ${remedy}`}`;

function warningsOf({ findings, upgrade }: ClusterStatus): string[] {
  return [
    ...findings.filter(({ weight }) => weight !== "fault").map(textOf),
    ...(upgrade?.canFinalize
      ? ["Every member runs the new release. Run `trireme upgrade finalize` to complete the upgrade."]
      : []),
  ];
}

export function Alarms({ status }: { status: ClusterStatus }): ReactNode {
  const list = (lines: string[]) => (
    <ul aria-label="Alarms">
      {[...new Set(lines)].map((line) => (
        <li key={line}>{line}</li>
      ))}
    </ul>
  );
  const warnings = warningsOf(status);
  return (
    <>
      {status.troubles.length > 0 && <Notice tone="bad">{list(status.troubles)}</Notice>}
      {warnings.length > 0 && <Notice tone="warn">{list(warnings)}</Notice>}
    </>
  );
}

function serverState({ livez, readyz }: ApiServer): ReactNode {
  if (livez.error) return <State tone="bad" state="Unreachable" />;
  return readyz.ok ? <State state="Ready" /> : <State tone="warn" state="Not ready" />;
}

export function ApiServers({ status }: { status: ClusterStatus }): ReactNode {
  return (
    <Card title="API servers" flush>
      <PlainTable
        head={["Name", "URL", "State"]}
        rows={status.apiServers.map((server) => [
          server.name === server.url ? <None /> : server.name,
          server.url,
          serverState(server),
        ])}
      />
    </Card>
  );
}

const EXPIRY_WARNING_DAYS = 30;

export function Certificates({ status }: { status: ClusterStatus }): ReactNode {
  const soonestFirst = [...status.certificates].sort((a, b) => a.daysLeft - b.daysLeft);
  return (
    <Card title="Certificates" flush>
      <PlainTable
        head={["Of", "Expires in"]}
        rows={soonestFirst.map(({ of, notAfter, daysLeft }) => [
          of,
          <span key="left" title={notAfter}>
            <State
              tone={daysLeft === 0 ? "bad" : daysLeft < EXPIRY_WARNING_DAYS ? "warn" : "good"}
              state={plural(daysLeft, "day")}
            />
          </span>,
        ])}
      />
    </Card>
  );
}

export function Backups({ backups }: { backups: Backup[] }): ReactNode {
  if (backups.length === 0) {
    return (
      <Card title="Backups">
        <None>No master reports scheduled backups. The setting backup-target turns them on.</None>
      </Card>
    );
  }
  return (
    <Card title="Backups" flush>
      <PlainTable
        head={["Master", "Target", "Last backup", "Size", "Archive lag"]}
        rows={backups.map(({ server, target, lastBackupTime, bytes, archiveLagSeconds }) => [
          server,
          target,
          lastBackupTime ? <Age time={lastBackupTime} suffix=" ago" /> : <State tone="warn" state="none yet" />,
          bytes === null ? <None /> : formatBytes(bytes),
          archiveLagSeconds === null ? <None /> : formatAge(archiveLagSeconds * 1000),
        ])}
      />
    </Card>
  );
}
