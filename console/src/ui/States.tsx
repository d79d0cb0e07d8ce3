/** Loading, empty, forbidden and disconnected, each with its own look. */
import {
  CircleAlert,
  CircleCheck,
  History,
  Inbox,
  Info,
  KeyRound,
  Lock,
  SearchX,
  TriangleAlert,
  Unplug,
  type LucideIcon,
} from "lucide-react";
import type { ReactNode } from "react";
import type { Snapshot } from "../core/collection";
import { Failure, type FailureKind } from "../core/failure";
import type { Tone } from "../core/health";

export function Loading(): ReactNode {
  return (
    <div className="skeleton" role="status" aria-label="Loading">
      <span />
      <span />
      <span />
    </div>
  );
}

interface EmptyProps {
  title: string;
  icon?: LucideIcon;
  tone?: Tone;
  children?: ReactNode;
}

export function Empty({ title, icon: Icon = Inbox, tone = "neutral", children }: EmptyProps): ReactNode {
  return (
    <div className={`empty tone-${tone}`} role={tone === "neutral" ? "status" : "alert"}>
      <Icon size={20} aria-hidden />
      <h3>{title}</h3>
      {children}
    </div>
  );
}

const FAILURES: Record<FailureKind, { title: string; icon: LucideIcon; tone: Tone; advice?: string }> = {
  token: {
    title: "This link has expired",
    icon: KeyRound,
    tone: "warn",
    advice: "Open the link that trireme console printed.",
  },
  unauthorized: {
    title: "Not authenticated",
    icon: KeyRound,
    tone: "bad",
    advice: "The cluster rejects the credentials of your kubeconfig.",
  },
  forbidden: { title: "Forbidden", icon: Lock, tone: "warn" },
  "not-found": { title: "Not found", icon: SearchX, tone: "neutral" },
  disconnected: { title: "Disconnected", icon: Unplug, tone: "bad", advice: "Reconnecting…" },
  cached: { title: "From the cache", icon: History, tone: "warn" },
  other: { title: "The request failed", icon: CircleAlert, tone: "bad" },
};

export function Failed({ error, children }: { error: unknown; children?: ReactNode }): ReactNode {
  const failure = Failure.from(error);
  const { advice, ...look } = FAILURES[failure.kind];
  return (
    <Empty {...look}>
      <p>{failure.message}</p>
      {advice && <p>{advice}</p>}
      {children}
    </Empty>
  );
}

const NOTICE_ICONS = { good: CircleCheck, busy: Info, warn: TriangleAlert, bad: CircleAlert, neutral: Info };

export function Notice({ tone, children }: { tone: Tone; children: ReactNode }): ReactNode {
  const Icon = NOTICE_ICONS[tone];
  return (
    <div className={`notice tone-${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon size={15} aria-hidden />
      <div>{children}</div>
    </div>
  );
}

export function ErrorNotice({ error }: { error: unknown }): ReactNode {
  return error ? <Notice tone="bad">{Failure.from(error).message}</Notice> : null;
}

/** Warns that what is shown is no longer being updated. */
export function Stale({ error }: { error: unknown }): ReactNode {
  if (!error) return null;
  const { kind, message } = Failure.from(error);
  return (
    <Notice tone="warn">
      <strong>{FAILURES[kind].title}.</strong> Showing the last known state. {message}
    </Notice>
  );
}

/** Shows its children once the snapshot has something to show. */
export function Watched({ snapshot, children }: { snapshot: Snapshot<unknown>; children: ReactNode }): ReactNode {
  const { rows, loaded, failure } = snapshot;
  if (failure && failure.kind !== "cached" && rows.length === 0) return <Failed error={failure} />;
  if (!loaded && rows.length === 0) return <Loading />;
  return (
    <>
      <Stale error={failure} />
      {children}
    </>
  );
}
