import type { ReactNode } from "react";
import { Link } from "react-router";
import type { Tone } from "../core/health";

export interface TileContent {
  value: string;
  note: string;
  tone?: Tone;
}

/** One figure of a dashboard. With `to`, the whole tile is a link. */
export function Tile({
  label,
  to,
  value,
  note,
  tone = "good",
}: TileContent & { label: string; to?: string }): ReactNode {
  return (
    <div className={`tile tone-${tone}`} role="group" aria-label={label}>
      <span className="muted">{label}</span>
      <strong title={value}>
        {to ? (
          <Link to={to} title={note}>
            {value}
          </Link>
        ) : (
          value
        )}
      </strong>
      <span className="faint clip" title={note}>
        {note}
      </span>
    </div>
  );
}
