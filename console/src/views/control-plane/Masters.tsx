import { Cable, Play, Power, Unplug, type LucideIcon } from "lucide-react";
import { useState, type ReactNode } from "react";
import { request } from "../../api/http";
import { mastersOf, roleName, type Master } from "../../core/controlPlane";
import { formatBytes, plural } from "../../core/quantity";
import type { ConsoleStatus, DevProcess, StoreMember } from "../../core/status";
import { Badge } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Facts } from "../../ui/Card";
import { Confirm } from "../../ui/Dialog";
import { Notice } from "../../ui/States";

export function Masters({ report }: { report: ConsoleStatus }): ReactNode {
  const masters = mastersOf(report);
  const regions = [...new Set(masters.map(({ region }) => region))];
  if (masters.length === 0) {
    return (
      report.status && (
        <Notice tone="neutral">
          The members of the store are not shown, because this kubeconfig comes without the store's credentials.
        </Notice>
      )
    );
  }
  return (
    <div className={regions.length > 1 ? "regions" : undefined}>
      {regions.map((region) => (
        <section key={region} className="region" aria-label={region ? `Region ${region}` : "Members"}>
          {(region || regions.length > 1) && <h2>{region ? `Region ${region}` : "No region"}</h2>}
          <div className="masters">
            {masters
              .filter((master) => master.region === region)
              .map((master) => (
                <MasterCard key={master.name} master={master} />
              ))}
          </div>
        </section>
      ))}
    </div>
  );
}

function lagOf({ behindLeader, lag = 0 }: StoreMember): string {
  if (behindLeader == null) return "unknown";
  return behindLeader + lag === 0 ? "none" : plural(behindLeader + lag, "entry", "entries");
}

function MasterCard({ master }: { master: Master }): ReactNode {
  const { name, zone, state, tone, member, process, leases } = master;
  return (
    <article className={`master tone-${tone}`} aria-label={name}>
      <header className="row">
        <h3 className="clip" title={member?.endpoint}>
          {name}
        </h3>
        <span className="faint">{zone}</span>
        <span className="spacer" />
        <Badge tone={tone}>{state}</Badge>
      </header>
      <Facts
        facts={[
          ["Lag", member ? lagOf(member) : "—"],
          ["Data", member ? `${formatBytes(member.diskBytes ?? 0)} of ${formatBytes(member.quotaBytes ?? 0)}` : "—"],
          ["Release", member?.release?.replace(/ \d{4}-\d\d-\d\d\)/, ")") ?? "—"],
          ["Runs", leases.map(roleName).join(", ") || "—"],
        ]}
      />
      {process && <Faults process={process} />}
    </article>
  );
}

interface Fault {
  label: string;
  icon: LucideIcon;
  effect: string;
  done: string;
  danger?: boolean;
}

const FAULTS = {
  kill: {
    label: "Kill",
    icon: Power,
    effect: "The process gets SIGKILL and stays down until you start it.",
    done: "Killed",
    danger: true,
  },
  start: { label: "Start", icon: Play, effect: "The process starts with its data and catches up.", done: "Started" },
  partition: {
    label: "Partition",
    icon: Unplug,
    effect: "It keeps running, cut off from the other masters and the nodes.",
    done: "Partitioned",
    danger: true,
  },
  heal: { label: "Heal", icon: Cable, effect: "It can reach the other masters and the nodes again.", done: "Healed" },
} satisfies Record<string, Fault>;

/** The controls of a `trireme dev` cluster. */
function Faults({ process: { name, running, partitioned } }: { process: DevProcess }): ReactNode {
  const [chosen, setChosen] = useState<keyof typeof FAULTS>();
  const fault: Fault | undefined = chosen && FAULTS[chosen];
  return (
    <footer className="row">
      {([running ? "kill" : "start", partitioned ? "heal" : "partition"] as const).map((action, position) => (
        <Button
          key={position}
          icon={FAULTS[action].icon}
          disabled={action === "partition" && !running}
          onClick={() => setChosen(action)}
        >
          {FAULTS[action].label}
        </Button>
      ))}
      {fault && (
        <Confirm
          title={`${fault.label} ${name}?`}
          verb={fault.label}
          danger={fault.danger}
          onClose={() => setChosen(undefined)}
          action={async () => {
            await request("/console/dev", { body: { action: chosen, name } });
            return `${fault.done} ${name}.`;
          }}
        >
          <p>{fault.effect}</p>
        </Confirm>
      )}
    </footer>
  );
}
