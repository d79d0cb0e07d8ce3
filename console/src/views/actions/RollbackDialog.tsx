import { useState, type ReactNode } from "react";
import { patch } from "../../api/http";
import { useObjects, useWatch } from "../../api/useWatch";
import { valueAt } from "../../core/object";
import { CONTROLLER_REVISIONS, REPLICA_SETS } from "../../core/resource";
import { revisionsOf, rollbackPatch } from "../../core/rollout";
import { formatSelector } from "../../core/selector";
import { Age } from "../../ui/Age";
import { Badge } from "../../ui/Badge";
import { Confirm } from "../../ui/Dialog";
import { Diff } from "../../ui/Diff";
import { Notice, Watched } from "../../ui/States";
import { describe, pathOf, type ActionProps } from "../subject";

/** The rollout history, with the changes that going back to a revision would make. */
export function RollbackDialog({ onClose, ...subject }: ActionProps): ReactNode {
  const { object } = subject;
  const snapshot = useWatch({
    resource: object.kind === "Deployment" ? REPLICA_SETS : CONTROLLER_REVISIONS,
    namespace: object.metadata?.namespace,
    labels: formatSelector(valueAt(object, "spec", "selector")),
  });
  const revisions = revisionsOf(object, useObjects(snapshot));
  const [chosen, setChosen] = useState<number>();
  const earlier = revisions.filter(({ isCurrent }) => !isCurrent);
  const target = earlier.find(({ number }) => number === chosen) ?? earlier[0];

  const action = async () => {
    if (!target) throw new Error("There is no earlier revision.");
    await patch(pathOf(subject), rollbackPatch(object, target));
    return `Rolling ${describe(subject)} back to revision ${target.number}.`;
  };

  return (
    <Confirm
      className="wide"
      title={`Roll back ${describe(subject)}`}
      verb="Roll back"
      disabled={!target}
      action={action}
      onClose={onClose}
    >
      <Watched snapshot={snapshot}>
        <div className="choices" role="radiogroup" aria-label="Revision">
          {revisions.map((revision) => (
            <label key={revision.source.metadata?.uid}>
              <input
                type="radio"
                name="revision"
                disabled={revision.isCurrent}
                checked={revision === target}
                onChange={() => setChosen(revision.number)}
              />
              <strong>Revision {revision.number}</strong>
              <span className="muted clip">
                {revision.changeCause || revision.template.spec?.containers.map(({ image }) => image).join(", ")}
              </span>
              {revision.isCurrent && <Badge tone="good">current</Badge>}
              <Age time={revision.source.metadata?.creationTimestamp} suffix=" ago" />
            </label>
          ))}
        </div>
        {target ? (
          <Diff before={valueAt(object, "spec", "template")} after={target.template} />
        ) : (
          <Notice tone="neutral">There is no earlier revision.</Notice>
        )}
      </Watched>
    </Confirm>
  );
}
