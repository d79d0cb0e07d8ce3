/** The document of `trireme explain rollout`, drawn as a waterfall. */
import { useQuery, type UseQueryResult } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { request } from "../../api/http";
import { withQuery } from "../../core/resource";
import {
  describeSpan,
  formatMs,
  isVisible,
  legendOf,
  PHASES,
  ticks,
  type Row,
  type Timeline,
} from "../../core/timeline";
import { Card } from "../../ui/Card";
import { ObjectLink } from "../../ui/ObjectLink";
import { Failed, Loading, Notice, Stale } from "../../ui/States";
import type { Subject } from "../subject";

function useTimeline({ resource, object }: Subject): UseQueryResult<Timeline> {
  const { namespace, name, uid, generation } = object.metadata ?? {};
  const url = withQuery("/console/rollout", { apiVersion: resource.apiVersion, kind: resource.kind, namespace, name });
  return useQuery({
    queryKey: ["rollout", url, uid, generation],
    queryFn: ({ signal }) => request<Timeline>(url, { signal }),
    refetchInterval: ({ state: { data, error } }) => {
      if (data?.state === "Complete" && !error) return false;
      // Each request reads the history of every pod, so a long rollout is polled slowly.
      return !error && (data?.totalMs ?? Infinity) < 120_000 ? 2000 : 10_000;
    },
  });
}

export function RolloutTab(subject: Subject): ReactNode {
  const { data, error } = useTimeline(subject);
  if (!data) return <div className="panel">{error ? <Failed error={error} /> : <Loading />}</div>;
  return (
    <div className="scroll stack">
      <Stale error={error} />
      <Card title="Latest rollout">
        <div className="waterfall">
          <strong>{data.headline}</strong>
          {data.rows.length > 0 && <Waterfall timeline={data} namespace={subject.object.metadata?.namespace} />}
        </div>
      </Card>
      {data.notes.map((note) => (
        <Notice key={note} tone="neutral">
          {note}
        </Notice>
      ))}
    </div>
  );
}

const percent = (ms: number, total: number): string => `${(100 * ms) / Math.max(total, 1)}%`;

function Waterfall({ timeline, namespace }: { timeline: Timeline; namespace: string | undefined }): ReactNode {
  const total = timeline.totalMs ?? 0;
  return (
    <>
      <table aria-label="Waterfall">
        <thead>
          <tr>
            <th scope="col">Object</th>
            <th scope="col">Took</th>
            <th scope="col" aria-label="Phases">
              <div className="waterfall-track" aria-hidden>
                {ticks(total).map((ms) => (
                  <span key={ms} className="waterfall-tick" style={{ left: percent(ms, total) }}>
                    {formatMs(ms)}
                  </span>
                ))}
              </div>
            </th>
          </tr>
        </thead>
        <tbody>
          {timeline.rows.map((row, index) => (
            <WaterfallRow key={index} row={row} total={total} namespace={namespace} />
          ))}
        </tbody>
      </table>
      {timeline.omittedPods > 0 && (
        <p className="muted">Showing the pods that finish last; {timeline.omittedPods} more not shown.</p>
      )}
      <ul aria-label="Legend">
        {legendOf(timeline).map(({ phase, durationMs }) => (
          <li key={phase}>
            <span data-phase={phase} />
            {PHASES[phase]} {durationMs > 0 && <strong>{formatMs(durationMs)}</strong>}
          </li>
        ))}
        {timeline.state === "Progressing" && (
          <li>
            <span data-phase="rollout" data-running />
            still running
          </li>
        )}
      </ul>
      {timeline.criticalPath.length > 0 && (
        <p className="faint">The legend shows the time on the critical path: pods that start in parallel count once.</p>
      )}
    </>
  );
}

function WaterfallRow({
  row,
  total,
  namespace,
}: {
  row: Row;
  total: number;
  namespace: string | undefined;
}): ReactNode {
  const { kind, name, spans } = row;
  const took = spans.reduce((sum, span) => sum + (span.phase === "waiting" ? 0 : span.endMs - span.startMs), 0);
  return (
    <tr>
      <th scope="row" className="clip" data-kind={kind}>
        <ObjectLink
          apiVersion={kind === "Pod" ? "v1" : "apps/v1"}
          kind={kind}
          namespace={namespace}
          name={name}
          showKind
        />
      </th>
      <td>{formatMs(took)}</td>
      <td>
        <div className="waterfall-track">
          {ticks(total).map((ms) => (
            <span key={ms} className="waterfall-tick" style={{ left: percent(ms, total) }} />
          ))}
          {spans.filter(isVisible).map((span) => (
            <span
              key={span.phase}
              role="img"
              title={describeSpan(span)}
              data-phase={span.phase}
              data-running={span.running || undefined}
              style={{ left: percent(span.startMs, total), width: percent(span.endMs - span.startMs, total) }}
            />
          ))}
        </div>
      </td>
    </tr>
  );
}
