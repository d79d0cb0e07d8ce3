import type { Pod } from "kubernetes-types/core/v1";
import { Download } from "lucide-react";
import { useMemo, useState, type ReactNode } from "react";
import { useLog, type Log, type LogSource } from "../../api/useLog";
import { useObjects, useWatch } from "../../api/useWatch";
import { MAX_LINES, type LogLine } from "../../core/log";
import { nameOf, valueAt } from "../../core/object";
import { PODS } from "../../core/resource";
import { searchRows } from "../../core/rows";
import { formatSelector } from "../../core/selector";
import { State } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Checkbox, SearchField, Select } from "../../ui/Fields";
import { Empty, Failed, Loading, Notice, Stale, Watched } from "../../ui/States";
import { useParameter } from "../../ui/useParameter";
import type { Subject } from "../subject";
import { LogLines } from "./LogLines";
import { useContainer } from "./useContainer";

export function LogsTab(subject: Subject): ReactNode {
  return subject.resource.id === "pods" ? <PodLog pod={subject.object as Pod} /> : <WorkloadLog {...subject} />;
}

function WorkloadLog({ object }: Subject): ReactNode {
  const snapshot = useWatch<Pod>({
    resource: PODS,
    namespace: object.metadata?.namespace,
    labels: formatSelector(valueAt(object, "spec", "selector")),
  });
  const pods = useObjects(snapshot);
  const [chosen, setChosen] = useParameter("pod");
  const pod =
    pods.find((one) => nameOf(one) === chosen) ?? pods.find(({ status }) => status?.phase === "Running") ?? pods[0];
  if (pod)
    return (
      <PodLog
        pod={pod}
        picker={<Select label="Pod" value={nameOf(pod)} options={pods.map(nameOf)} onChange={setChosen} />}
      />
    );
  return (
    <div className="panel">
      <Watched snapshot={snapshot}>
        <Empty title="No Pods" />
      </Watched>
    </div>
  );
}

function PodLog({ pod, picker }: { pod: Pod; picker?: ReactNode }): ReactNode {
  const container = useContainer(pod);
  const [previous, setPrevious] = useParameter("previous");
  const source = {
    namespace: pod.metadata?.namespace ?? "",
    pod: nameOf(pod),
    container: container.value,
    previous: !!previous,
  };
  return (
    <>
      <div className="toolbar">
        {picker}
        <Select {...container} />
        <Checkbox checked={source.previous} onChange={(checked) => setPrevious(checked ? "1" : "")}>
          Previous instance
        </Checkbox>
      </div>
      <LogPanel key={JSON.stringify(source)} source={source} />
    </>
  );
}

function download(name: string, lines: LogLine[]): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(lines.map(({ time, text }) => `${time} ${text}\n`)));
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}

const STATES: Record<Log["state"], ReactNode> = {
  connecting: <State tone="busy" state="Connecting" />,
  following: <State tone="good" state="Following" />,
  ended: <State tone="neutral" state="Ended" />,
};

function LogPanel({ source }: { source: LogSource }): ReactNode {
  const { lines, state, failure } = useLog(source);
  const [search, setSearch] = useParameter("search");
  const [showTimes, setShowTimes] = useState(false);
  const shown = useMemo(() => searchRows(lines, search, ({ text }) => text), [lines, search]);
  let content = <LogLines key={search} lines={shown} showTimes={showTimes} />;
  if (shown.length === 0)
    content = <Empty title={lines.length > 0 ? "No lines match" : "The container has written nothing"} />;
  if (lines.length === 0 && state === "connecting") content = failure ? <Failed error={failure} /> : <Loading />;
  return (
    <div className="panel">
      <div className="panel-bar">
        <SearchField
          aria-label="Filter lines"
          placeholder="Filter lines"
          aria-keyshortcuts="/"
          value={search}
          onChange={(event) => setSearch(event.target.value)}
        />
        <Checkbox checked={showTimes} onChange={setShowTimes}>
          Timestamps
        </Checkbox>
        <span className="spacer" />
        {!failure && STATES[state]}
        <Button
          icon={Download}
          variant="quiet"
          aria-label="Download these lines"
          disabled={shown.length === 0}
          onClick={() => download(`${source.pod}-${source.container}.log`, shown)}
        />
      </div>
      {lines.length > 0 && <Stale error={failure} />}
      {lines.length === MAX_LINES && (
        <Notice tone="neutral">Only the last {MAX_LINES.toLocaleString("en")} lines are kept.</Notice>
      )}
      {content}
    </div>
  );
}
