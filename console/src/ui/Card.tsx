import { useId, type ReactNode } from "react";
import { None } from "./Badge";
import { Boundary } from "./Boundary";

interface Props {
  title: string;
  /** Shown at the right of the title. */
  aside?: ReactNode;
  /** For content with its own margins, such as a table. */
  flush?: boolean;
  children: ReactNode;
}

export function Card({ title, aside, flush, children }: Props): ReactNode {
  const id = useId();
  return (
    <section className="card" aria-labelledby={id}>
      <header>
        <h2 id={id}>{title}</h2>
        {aside}
      </header>
      <div className={flush ? undefined : "card-body"}>
        <Boundary>{children}</Boundary>
      </div>
    </section>
  );
}

export type Fact = [name: string, value: ReactNode];

/** Names and values. Facts without a value are left out. */
export function Facts({ facts }: { facts: Fact[] }): ReactNode {
  const shown = facts.filter(([, value]) => value != null && value !== "" && value !== false);
  if (shown.length === 0) return <None>None</None>;
  return (
    <dl className="facts">
      {shown.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A short table whose cells may wrap. */
export function PlainTable({ head, rows }: { head: string[]; rows: ReactNode[][] }): ReactNode {
  return (
    <table className="plain-table">
      <thead>
        <tr>
          {head.map((name) => (
            <th key={name}>{name}</th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((cells, row) => (
          <tr key={row}>
            {cells.map((cell, column) => (
              <td key={column}>{cell}</td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
