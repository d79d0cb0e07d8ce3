/** The confirmations of actions that take one request. */
import { useQuery } from "@tanstack/react-query";
import type { Scale } from "kubernetes-types/autoscaling/v1";
import type { CronJob, Job } from "kubernetes-types/batch/v1";
import { useState, type ReactNode } from "react";
import { setUnschedulable } from "../../api/drain";
import { kube, patch } from "../../api/http";
import { manualJob } from "../../core/cronJob";
import { nameOf, valueAt } from "../../core/object";
import { plural } from "../../core/quantity";
import { apiPath, JOBS } from "../../core/resource";
import { restartPatch } from "../../core/rollout";
import { Confirm } from "../../ui/Dialog";
import { Checkbox } from "../../ui/Fields";
import { ErrorNotice, Notice } from "../../ui/States";
import { describe, pathOf, type ActionProps } from "../subject";

export function ScaleDialog({ onClose, ...subject }: ActionProps): ReactNode {
  const path = `${pathOf(subject)}/scale`;
  // A custom resource may keep its replicas anywhere.
  const scale = useQuery({ queryKey: ["scale", path], queryFn: () => kube<Scale>(path), gcTime: 0 });
  const current = scale.data && (scale.data.spec?.replicas ?? 0);
  const [typed, setTyped] = useState<string>();
  const text = typed ?? String(current ?? "");
  const action = async () => {
    await patch(path, { type: "merge", body: { spec: { replicas: Number(text) } } });
    return `Scaled ${describe(subject)} to ${plural(Number(text), "replica")}.`;
  };
  return (
    <Confirm
      title={`Scale ${describe(subject)}`}
      verb="Scale"
      disabled={scale.isPending}
      action={action}
      onClose={onClose}
    >
      <label className="field">
        Replicas
        <input
          type="number"
          required
          // The current value would otherwise arrive in the middle of an edit.
          readOnly={scale.isPending}
          min={0}
          max={2 ** 31 - 1}
          value={text}
          onChange={(event) => setTyped(event.target.value)}
        />
        {current !== undefined && <span className="muted">currently {current}</span>}
      </label>
      {typed === "0" && <Notice tone="warn">All of its pods will be stopped.</Notice>}
      <ErrorNotice error={scale.error} />
    </Confirm>
  );
}

export function RestartDialog({ onClose, ...subject }: ActionProps): ReactNode {
  const action = async () => {
    await patch(pathOf(subject), restartPatch(subject.object, new Date()));
    return `Restarting ${describe(subject)}.`;
  };
  return (
    <Confirm title={`Restart ${describe(subject)}?`} verb="Restart" action={action} onClose={onClose}>
      <p>Its pods will be replaced according to its update strategy.</p>
    </Confirm>
  );
}

export function CordonDialog({ object, onClose }: ActionProps): ReactNode {
  const cordon = !valueAt(object, "spec", "unschedulable");
  const verb = cordon ? "Cordon" : "Uncordon";
  const action = async () => {
    await setUnschedulable(nameOf(object), cordon);
    return `${verb}ed ${nameOf(object)}.`;
  };
  return (
    <Confirm title={`${verb} ${nameOf(object)}?`} verb={verb} action={action} onClose={onClose}>
      <p>
        {cordon
          ? "No new pods will be scheduled to this node. Its current pods keep running."
          : "New pods can be scheduled to this node again."}
      </p>
    </Confirm>
  );
}

export function RunDialog({ onClose, ...subject }: ActionProps): ReactNode {
  const cronJob = subject.object as CronJob;
  const action = async () => {
    const job = await kube<Job>(apiPath(JOBS, cronJob.metadata?.namespace), { body: manualJob(cronJob) });
    return `Created Job ${nameOf(job)}.`;
  };
  return (
    <Confirm title={`Run ${describe(subject)} now?`} verb="Run now" action={action} onClose={onClose}>
      <p>
        A Job will be created from its template, even if the CronJob is suspended or another of its Jobs is running.
      </p>
    </Confirm>
  );
}

export function SuspendDialog({ onClose, ...subject }: ActionProps): ReactNode {
  const suspend = !valueAt(subject.object, "spec", "suspend");
  const verb = suspend ? "Suspend" : "Resume";
  const action = async () => {
    await patch(pathOf(subject), { type: "merge", body: { spec: { suspend } } });
    return `${suspend ? "Suspended" : "Resumed"} ${describe(subject)}.`;
  };
  return (
    <Confirm title={`${verb} ${describe(subject)}?`} verb={verb} action={action} onClose={onClose}>
      <p>
        {suspend
          ? "No new Jobs will be scheduled. Its current Jobs keep running."
          : "Jobs will be scheduled again. A missed run may start at once."}
      </p>
    </Confirm>
  );
}

/** Deleting one of these deletes much more, so the user must type its name. */
const FAR_REACHING: Record<string, string> = {
  namespaces: "Everything in this namespace will be deleted with it.",
  "customresourcedefinitions.apiextensions.k8s.io": "Every object of this kind will be deleted with it.",
};

export function DeleteDialog({ onClose, ...subject }: ActionProps): ReactNode {
  // Not a later object of the same name.
  const [uid] = useState(subject.object.metadata?.uid);
  const [typed, setTyped] = useState("");
  const [force, setForce] = useState(false);
  const name = nameOf(subject.object);
  const warning = FAR_REACHING[subject.resource.id];
  const action = async () => {
    const body = { propagationPolicy: "Background", preconditions: { uid }, gracePeriodSeconds: force ? 0 : undefined };
    await kube(pathOf(subject), { method: "DELETE", body: { apiVersion: "v1", kind: "DeleteOptions", ...body } });
    return `Requested the deletion of ${describe(subject)}.`;
  };
  return (
    <Confirm
      title={`Delete ${describe(subject)}?`}
      verb="Delete"
      danger
      disabled={!!warning && typed !== name}
      action={action}
      onClose={onClose}
    >
      <p>{warning ?? "Its dependents will be deleted with it."} This cannot be undone.</p>
      {warning && (
        <label className="field">
          Type its name to confirm
          <input autoComplete="off" value={typed} onChange={(event) => setTyped(event.target.value)} />
        </label>
      )}
      {subject.resource.id === "pods" && subject.object.metadata?.deletionTimestamp && (
        <Checkbox checked={force} onChange={setForce}>
          Force: do not wait for the node. The containers may keep running.
        </Checkbox>
      )}
    </Confirm>
  );
}
