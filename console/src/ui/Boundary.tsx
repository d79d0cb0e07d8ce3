import { Suspense, type ReactNode } from "react";
import { ErrorBoundary } from "react-error-boundary";
import { Failure } from "../core/failure";
import { Loading, Notice } from "./States";

interface Props {
  children: ReactNode;
  /** Rendering is tried again when this changes. */
  resetKey?: unknown;
}

/** Confines a malformed object, or code that is still loading, to one part of the page. */
export function Boundary({ children, resetKey }: Props): ReactNode {
  return (
    <ErrorBoundary
      resetKeys={[resetKey]}
      fallbackRender={({ error }) => (
        <Notice tone="bad">This part cannot be shown: {Failure.from(error).message}</Notice>
      )}
    >
      <Suspense fallback={<Loading />}>{children}</Suspense>
    </ErrorBoundary>
  );
}
