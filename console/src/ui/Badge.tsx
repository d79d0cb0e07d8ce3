import type { ReactNode } from "react";
import { toneOf, type Tone } from "../core/health";

export function Badge({ tone, children }: { tone: Tone; children: ReactNode }): ReactNode {
  return <span className={`badge tone-${tone}`}>{children}</span>;
}

/** A state such as `Running`, with a dot in the colour that it deserves. */
export function State({ state, tone }: { state: string; tone?: Tone }): ReactNode {
  if (!state) return null;
  return (
    <span className={`state tone-${tone ?? toneOf(state)}`} title={state}>
      {state}
    </span>
  );
}

export function None({ children = "—" }: { children?: string }): ReactNode {
  return <span className="faint">{children}</span>;
}
