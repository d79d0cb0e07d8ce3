import type { ReactNode } from "react";

interface Props {
  title: string;
  /** Above the title. */
  trail?: ReactNode;
  /** After the title. */
  detail?: ReactNode;
  actions?: ReactNode;
  children: ReactNode;
}

export function Page({ title, trail, detail, actions, children }: Props): ReactNode {
  return (
    <>
      <title>{`${title} · Trireme`}</title>
      <header className="page-header">
        {trail && (
          <nav className="trail" aria-label="Breadcrumb">
            {trail}
          </nav>
        )}
        <div className="page-title">
          <h1>{title}</h1>
          {detail}
        </div>
        <div className="row">{actions}</div>
      </header>
      {children}
    </>
  );
}
