import { useMutation, useQuery } from "@tanstack/react-query";
import { useEffect, useRef, useState, type ReactNode } from "react";
import { drain, listBudgets, observeNode } from "../../api/drain";
import { findObstacles, type Obstacle } from "../../core/disruption";
import { planDrain, type DrainOptions, type DrainStep } from "../../core/drain";
import { keyOf, nameOf } from "../../core/object";
import { State } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { PlainTable } from "../../ui/Card";
import { Dialog } from "../../ui/Dialog";
import { Checkbox } from "../../ui/Fields";
import { ErrorNotice, Loading, Notice } from "../../ui/States";
import type { ActionProps } from "../subject";

const PLANNED = {
  evict: <State tone="busy" state="Evict" />,
  skip: <State tone="neutral" state="Stays" />,
  block: <State tone="bad" state="Blocks the drain" />,
  delayed: <State tone="warn" state="Delayed by budget" />,
  blocked: <State tone="bad" state="Blocked by budget" />,
  unknown: <State tone="warn" state="Budget unknown" />,
};

function stepRow({ pod, action, note }: DrainStep, obstacle?: Obstacle, progress?: string): ReactNode[] {
  if (!progress)
    return [keyOf(pod), PLANNED[obstacle?.effect ?? action], [obstacle?.note, note].filter(Boolean).join("; ")];
  const [state = "", ...reason] = progress.split(": ");
  return [keyOf(pod), <State key="state" state={state} tone={state === "Gone" ? "good" : "warn"} />, reason.join(": ")];
}

/** Shows the plan of a drain, and then its progress. Closing the dialog stops the drain. */
export function DrainDialog({ object, onClose }: ActionProps): ReactNode {
  const node = nameOf(object);
  const [options, setOptions] = useState<DrainOptions>({ force: false, deleteEmptyDirData: false });
  const [progress, setProgress] = useState<Record<string, string>>({});
  const running = useRef<AbortController>(null);
  useEffect(() => () => running.current?.abort(), []);

  const observed = useQuery({
    queryKey: ["drain", node],
    queryFn: async ({ signal }) => {
      const found = await observeNode(node, signal);
      return { ...found, budgets: await listBudgets(found.pods, signal) };
    },
    gcTime: 0,
    staleTime: Infinity,
  });
  const steps = observed.data && planDrain(observed.data.pods, observed.data.daemonSets, options);
  const evicted = steps?.filter(({ action }) => action === "evict").map(({ pod }) => pod);
  const obstacles = findObstacles(evicted ?? [], observed.data?.budgets ?? new Map());
  const run = useMutation({
    mutationFn: () => {
      running.current = new AbortController();
      return drain(
        node,
        options,
        (pod, state) => setProgress((before) => ({ ...before, [pod]: state })),
        running.current.signal,
      );
    },
    onError: () => observed.refetch(),
  });
  const isPlanning = !run.isPending && !run.isSuccess;

  return (
    <Dialog className="wide" title={`Drain ${node}`} onClose={onClose}>
      <p>The node is cordoned, then its pods are evicted as their PodDisruptionBudgets allow.</p>
      {observed.isPending && <Loading />}
      {steps?.length === 0 && <Notice tone="neutral">The node has no pods.</Notice>}
      {steps && steps.length > 0 && (
        <div className="framed">
          <PlainTable
            head={["Pod", "Action", "Note"]}
            rows={steps.map((step) => stepRow(step, obstacles.get(step.pod), progress[keyOf(step.pod)]))}
          />
        </div>
      )}
      {isPlanning && [...obstacles.values()].some(({ effect }) => effect === "blocked") && (
        <Notice tone="warn">The drain cannot finish until you change the blocking budgets or their workloads.</Notice>
      )}
      <fieldset disabled={!isPlanning}>
        <Checkbox checked={options.force} onChange={(force) => setOptions({ ...options, force })}>
          Also evict pods without a controller
        </Checkbox>
        <Checkbox
          checked={options.deleteEmptyDirData}
          onChange={(deleteEmptyDirData) => setOptions({ ...options, deleteEmptyDirData })}
        >
          Also evict pods with emptyDir data
        </Checkbox>
      </fieldset>
      <ErrorNotice error={run.error ?? observed.error} />
      {run.isSuccess && <Notice tone="good">{node} is drained.</Notice>}
      <footer>
        <Button onClick={onClose}>{run.isPending ? "Stop draining" : run.isSuccess ? "Close" : "Cancel"}</Button>
        {!run.isSuccess && (
          <Button
            variant="danger"
            disabled={run.isPending || !steps || steps.some(({ action }) => action === "block")}
            aria-busy={run.isPending}
            onClick={() => run.mutate()}
          >
            Drain
          </Button>
        )}
      </footer>
    </Dialog>
  );
}
