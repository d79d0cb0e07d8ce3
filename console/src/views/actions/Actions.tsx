import {
  ArrowUpDown,
  Ban,
  CirclePause,
  CirclePlay,
  LogOut,
  Play,
  RotateCw,
  Trash2,
  Undo2,
  type LucideIcon,
} from "lucide-react";
import { lazy, useState, type ComponentType, type ReactNode } from "react";
import { useDenial, type Permission } from "../../api/queries";
import { valueAt } from "../../core/object";
import { Boundary } from "../../ui/Boundary";
import { Button } from "../../ui/Button";
import { hasRollouts, permissionTo, type ActionProps, type Subject } from "../subject";
import { CordonDialog, DeleteDialog, RestartDialog, RunDialog, ScaleDialog, SuspendDialog } from "./dialogs";
import { DrainDialog } from "./DrainDialog";

const RollbackDialog = lazy(async () => ({ default: (await import("./RollbackDialog")).RollbackDialog }));

interface Action {
  label: string;
  icon: LucideIcon;
  verb: string;
  subresource?: string;
  /** What the verb applies to, if not the object itself. */
  target?: Partial<Permission>;
  dialog: ComponentType<ActionProps>;
}

function actionsFor({ resource, object }: Subject): Action[] {
  const actions: Action[] = [];
  if (resource.subresources.includes("scale")) {
    actions.push({ label: "Scale", icon: ArrowUpDown, verb: "patch", subresource: "scale", dialog: ScaleDialog });
  }
  if (hasRollouts(resource)) {
    actions.push({ label: "Restart", icon: RotateCw, verb: "patch", dialog: RestartDialog });
    actions.push({ label: "Roll back", icon: Undo2, verb: "patch", dialog: RollbackDialog });
  }
  if (resource.id === "cronjobs.batch") {
    const target = { resource: "jobs", name: undefined };
    const look = valueAt(object, "spec", "suspend")
      ? { label: "Resume", icon: CirclePlay }
      : { label: "Suspend", icon: CirclePause };
    actions.push({ label: "Run now", icon: Play, verb: "create", target, dialog: RunDialog });
    actions.push({ ...look, verb: "patch", dialog: SuspendDialog });
  }
  if (resource.id === "nodes") {
    const look = valueAt(object, "spec", "unschedulable")
      ? { label: "Uncordon", icon: CirclePlay }
      : { label: "Cordon", icon: Ban };
    actions.push({ ...look, verb: "patch", dialog: CordonDialog });
    actions.push({ label: "Drain", icon: LogOut, verb: "patch", dialog: DrainDialog });
  }
  if (resource.verbs.includes("delete"))
    actions.push({ label: "Delete", icon: Trash2, verb: "delete", dialog: DeleteDialog });
  return actions;
}

/** The buttons of an object. Each opens a confirmation, and is disabled if RBAC forbids it. */
export function Actions(subject: Subject): ReactNode {
  return actionsFor(subject).map((action) => <ActionButton key={action.label} action={action} subject={subject} />);
}

function ActionButton({ action, subject }: { action: Action; subject: Subject }): ReactNode {
  const [isOpen, setOpen] = useState(false);
  const denial = useDenial({ ...permissionTo(action.verb, subject, action.subresource), ...action.target });
  return (
    <>
      <Button icon={action.icon} denial={denial} onClick={() => setOpen(true)}>
        {action.label}
      </Button>
      {isOpen && (
        <Boundary>
          <action.dialog {...subject} onClose={() => setOpen(false)} />
        </Boundary>
      )}
    </>
  );
}
