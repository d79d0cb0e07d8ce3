import type { Pod } from "kubernetes-types/core/v1";
import { Lock, SquareTerminal } from "lucide-react";
import { lazy, useState, type ReactNode } from "react";
import { useDenial } from "../../api/queries";
import type { ShellTarget } from "../../api/exec";
import { nameOf } from "../../core/object";
import { State } from "../../ui/Badge";
import { Boundary } from "../../ui/Boundary";
import { Button } from "../../ui/Button";
import { Select } from "../../ui/Fields";
import { Empty } from "../../ui/States";
import { permissionTo, type Subject } from "../subject";
import { useContainer } from "./useContainer";

const Terminal = lazy(async () => ({ default: (await import("../../ui/Terminal")).Terminal }));

export function TerminalTab(subject: Subject): ReactNode {
  const pod = subject.object as Pod;
  const container = useContainer(pod);
  const denial = useDenial(permissionTo("create", subject, "exec"));
  const { containerStatuses = [], initContainerStatuses = [], ephemeralContainerStatuses = [] } = pod.status ?? {};
  const statuses = [...containerStatuses, ...initContainerStatuses, ...ephemeralContainerStatuses];
  const isRunning = statuses.some(({ name, state }) => name === container.value && state?.running);
  return (
    <>
      <div className="toolbar">
        <Select {...container} />
      </div>
      <div className="panel">
        {denial ? (
          <Empty icon={Lock} tone="warn" title="Forbidden">
            <p>{denial}</p>
          </Empty>
        ) : (
          <Session
            key={container.value}
            namespace={pod.metadata?.namespace ?? ""}
            pod={nameOf(pod)}
            container={container.value}
            isRunning={isRunning}
          />
        )}
      </div>
    </>
  );
}

/** A shell starts on request, never because a link was opened. Its output stays after it ends. */
function Session({ isRunning, ...target }: ShellTarget & { isRunning: boolean }): ReactNode {
  const [attempt, setAttempt] = useState(0);
  const [isOpen, setOpen] = useState(false);
  const [outcome, setOutcome] = useState<string>();
  const start = (label: string) => (
    <Button
      variant="primary"
      denial={isRunning ? undefined : "The container is not running."}
      onClick={() => {
        setAttempt(attempt + 1);
        setOpen(false);
        setOutcome(undefined);
      }}
    >
      {label}
    </Button>
  );
  if (attempt === 0) {
    return (
      <Empty
        icon={SquareTerminal}
        title={isRunning ? `A shell in ${target.container}` : `${target.container} is not running`}
      >
        <p>Runs bash, or else sh. The shell ends when you leave this tab.</p>
        {start("Open a shell")}
      </Empty>
    );
  }
  return (
    <>
      <div className="panel-bar" role="status">
        <State
          tone={outcome ? "warn" : isOpen ? "good" : "busy"}
          state={outcome ?? (isOpen ? "Connected" : "Connecting")}
        />
        <span className="spacer" />
        {outcome ? start("Reconnect") : <span className="faint">Shift+Tab leaves the terminal</span>}
      </div>
      <Boundary>
        <Terminal key={attempt} {...target} onOpen={() => setOpen(true)} onClose={setOutcome} />
      </Boundary>
    </>
  );
}
