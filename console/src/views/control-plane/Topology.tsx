import type { ReactNode } from "react";
import { eitherSiteTakeover, roundTrip } from "../../core/controlPlane";
import { plural } from "../../core/quantity";
import type { Takeover, Topology } from "../../core/status";
import { formatLatency } from "../../core/time";
import { None, State } from "../../ui/Badge";
import { Card, PlainTable } from "../../ui/Card";

export function RoundTrips({ topology }: { topology: Topology }): ReactNode {
  const names = topology.members.map(({ name }) => name).sort();
  const cell = (from: string, to: string) => {
    if (from === to) return null;
    const milliseconds = roundTrip(topology, from, to);
    if (milliseconds === null) return <State tone="bad" state="no link" />;
    return milliseconds === undefined ? <None /> : formatLatency(milliseconds / 1000);
  };
  return (
    <Card title="Round trips" flush>
      <PlainTable head={["From", ...names]} rows={names.map((from) => [from, ...names.map((to) => cell(from, to))])} />
    </Card>
  );
}

function outcome(survives: boolean, takeover?: Takeover | null): ReactNode {
  if (takeover === "lossy") return <State tone="bad" state="a takeover may lose writes" />;
  if (takeover) return <State tone="good" state={`after a takeover (${takeover})`} />;
  return <State tone={survives ? "good" : "bad"} state={survives ? "survives" : "stops"} />;
}

export function Survival({ topology }: { topology: Topology }): ReactNode {
  const { members, losses } = topology;
  const voters = members.filter(({ role }) => role !== "learner");
  const survives = (left: number) => left > voters.length / 2;
  const survivesNow = (lost: number) => lost <= (topology.memberLossesSurvivedNow ?? 0);
  const isPair = voters.length === 2;
  const counts = Array.from({ length: Math.ceil(voters.length / 2) }, (_, index) => index + 1);
  return (
    <Card title="Losses" flush>
      <PlainTable
        head={["If this is lost", "With all members", "Now"]}
        rows={[
          ...counts.map((count) => [
            `Any ${plural(count, "member")}`,
            outcome(survives(voters.length - count), isPair ? eitherSiteTakeover(topology, "takeover") : null),
            outcome(survivesNow(count), isPair ? eitherSiteTakeover(topology, "takeoverNow") : null),
          ]),
          ...losses.map((loss) => [
            `The ${loss.kind} ${loss.name}`,
            outcome(loss.survives, loss.takeover),
            outcome(loss.survivesNow, loss.takeoverNow),
          ]),
        ]}
      />
    </Card>
  );
}
