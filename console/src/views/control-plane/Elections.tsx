import type { ReactNode } from "react";
import { leaderName, roleName, tenuresOf } from "../../core/controlPlane";
import type { ConsoleStatus } from "../../core/status";
import { formatAge, formatClock } from "../../core/time";
import { Card } from "../../ui/Card";

const WINDOW_MS = 15 * 60_000;
const MAX_LISTED = 6;
/** The style sheet has this many colours for leaders. */
const COLORS = 5;

/** A lane for each role, and the latest changes of leader. */
export function Elections({ report: { elections, status, time } }: { report: ConsoleStatus }): ReactNode {
  if (elections.length === 0 || time === null) return null;
  const named = elections.map((election) => ({
    ...election,
    leader: election.leader && leaderName(status, election.leader),
  }));
  const start = Math.max(Math.min(...named.map((election) => election.time)), time - WINDOW_MS);
  const leaders = [...new Set(named.flatMap(({ leader }) => leader ?? []))];
  // The first entry of a role is who led when the console started.
  const changes = named.filter((election) => named.find(({ role }) => role === election.role) !== election);
  return (
    <Card title="Elections" aside={<span className="faint">last {formatAge(time - start)}</span>}>
      <div className="timeline">
        {[...tenuresOf(named, time)].map(([role, tenures]) => (
          <div key={role}>
            <span className="muted">{roleName(role)}</span>
            <div className="lane">
              {tenures
                .filter(({ to }) => to >= start)
                .map(({ leader, from, to }) => (
                  <span
                    key={from}
                    className={leader ? `leader-${leaders.indexOf(leader) % COLORS}` : "leaderless"}
                    style={{ flexBasis: `${((to - Math.max(from, start)) / Math.max(time - start, 1)) * 100}%` }}
                    title={`${leader ?? "No leader"} from ${formatClock(from)}, for ${formatAge(to - from)}`}
                  >
                    {leader}
                  </span>
                ))}
            </div>
          </div>
        ))}
      </div>
      <ol className="changes" aria-label="Changes of leader">
        {changes
          .slice(-MAX_LISTED)
          .reverse()
          .map(({ time: at, role, leader, term }) => (
            <li key={`${at} ${role}`}>
              <time className="faint">{formatClock(at)}</time> {roleName(role)}:{" "}
              {leader ? `${leader} took over` : "no leader"}
              {leader && term !== null && <span className="faint"> in term {term}</span>}
            </li>
          ))}
      </ol>
    </Card>
  );
}
