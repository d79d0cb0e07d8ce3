import type { ReactNode } from "react";
import { Link } from "react-router";
import { listUrl } from "../../../core/links";
import { LAST_APPLIED } from "../../../core/object";
import { Age } from "../../../ui/Age";
import { None } from "../../../ui/Badge";
import { Card, Facts } from "../../../ui/Card";
import { ObjectLink } from "../../../ui/ObjectLink";
import type { Subject } from "../../subject";

const SHORT_TEXT = 120;

/** Text of any length; a long one is folded. */
export function LongText({ text }: { text: string }): ReactNode {
  if (text.length <= SHORT_TEXT && !text.includes("\n")) return <code>{text}</code>;
  return (
    <details>
      <summary className="clip">
        <code>{text.slice(0, SHORT_TEXT)}</code>
      </summary>
      <pre>{text}</pre>
    </details>
  );
}

export function Metadata({ resource, object }: Subject): ReactNode {
  const {
    namespace,
    creationTimestamp,
    deletionTimestamp,
    finalizers,
    labels = {},
    annotations = {},
    ownerReferences,
  } = object.metadata ?? {};
  const labelChips = Object.entries(labels).map(([key, value]) => (
    <Link key={key} className="chip" to={listUrl(resource.id, { namespace, labels: `${key}=${value}` })}>
      {key}={value}
    </Link>
  ));
  // `kubectl apply` copies the values of a Secret into this annotation.
  const annotationLines = Object.entries(annotations).map(([key, value]) => (
    <div key={key}>
      <span className="muted">{key}</span>{" "}
      {resource.id === "secrets" && key === LAST_APPLIED ? (
        <None>Hidden; see the YAML</None>
      ) : (
        <LongText text={value} />
      )}
    </div>
  ));
  const owners = ownerReferences?.map(({ apiVersion, kind, name, uid }) => (
    <div key={uid}>
      <ObjectLink apiVersion={apiVersion} kind={kind} namespace={namespace} name={name} showKind />
    </div>
  ));
  return (
    <div className="summary-side">
      <Card title="Metadata">
        <Facts
          facts={[
            ["Namespace", namespace && <ObjectLink kind="Namespace" name={namespace} />],
            ["Created", <Age key="created" time={creationTimestamp} suffix=" ago" />],
            ["Deletion due", deletionTimestamp],
            ["Owners", owners],
            ["Finalizers", finalizers?.join(", ")],
            ["Labels", labelChips.length > 0 && <div className="chips">{labelChips}</div>],
            ["Annotations", annotationLines.length > 0 && <div className="annotations">{annotationLines}</div>],
          ]}
        />
      </Card>
    </div>
  );
}
