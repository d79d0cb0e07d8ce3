import type { ReactNode } from "react";

interface Props {
  label: string;
  value: number;
  total: number;
  format: (value: number) => string;
  /** A full bar is good news, as for ready replicas. */
  progress?: boolean;
}

export function Meter({ label, value, total, format, progress }: Props): ReactNode {
  const share = total > 0 ? Math.min(value / total, 1) : 0;
  const pressure = share >= 0.9 ? "bad" : share >= 0.75 ? "warn" : "busy";
  const tone = progress ? (share === 1 ? "good" : "busy") : pressure;
  return (
    <span className={`meter tone-${tone}`}>
      <span role="meter" aria-label={label} aria-valuenow={Math.round(share * 100)}>
        <span style={{ width: `${share * 100}%` }} />
      </span>
      <span>
        {format(value)} <span className="faint">/ {format(total)}</span>
      </span>
    </span>
  );
}
