import { RotateCw } from "lucide-react";
import { useEffect, useState, type ReactNode } from "react";
import { useExplanation } from "../../../api/queries";
import { stateOf, toneOf } from "../../../core/health";
import { nameOf } from "../../../core/object";
import { Button } from "../../../ui/Button";
import { Card } from "../../../ui/Card";
import { ErrorNotice, Loading } from "../../../ui/States";
import { hasRollouts, type Subject } from "../../subject";

/** A rollout that begins while the page is open is not stuck yet, and should not push the page about. */
const STUCK_AFTER_MS = 15_000;
/** Besides the workloads with rollouts. */
const EXPLAINED = ["pods", "nodes", "jobs.batch", "persistentvolumeclaims", "persistentvolumes"];

/** The output of `trireme explain`, for an object that is pending or stuck. */
export function Explanation(subject: Subject): ReactNode {
  const { resource, object } = subject;
  const state = stateOf(resource.id, object);
  const isWaiting =
    (EXPLAINED.includes(resource.id) || hasRollouts(resource)) && !["good", "neutral"].includes(toneOf(state));
  const isUnsettled = state === "Terminating" || isWaiting;
  const [isStuck, setStuck] = useState(isUnsettled);
  useEffect(() => {
    const timer = setTimeout(() => setStuck(isUnsettled), isUnsettled ? STUCK_AFTER_MS : 0);
    return () => clearTimeout(timer);
  }, [isUnsettled]);
  return isUnsettled && isStuck && <ExplanationCard {...subject} />;
}

function ExplanationCard({ resource, object }: Subject): ReactNode {
  const { data, error, isFetching, refetch } = useExplanation(resource, object.metadata?.namespace, nameOf(object));
  const refresh = (
    <Button
      icon={RotateCw}
      variant="quiet"
      aria-label="Explain again"
      disabled={isFetching}
      onClick={() => void refetch()}
    />
  );
  return (
    <Card title="Explanation" aside={refresh}>
      {error ? (
        <ErrorNotice error={error} />
      ) : data === undefined ? (
        <Loading />
      ) : (
        <pre className="explanation">{data}</pre>
      )}
    </Card>
  );
}
