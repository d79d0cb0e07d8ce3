import type { ReactNode } from "react";
import { Link } from "react-router";
import { findKind, useCatalog } from "../api/queries";
import { objectUrl } from "../core/links";

interface Props {
  apiVersion?: string;
  kind?: string;
  namespace?: string;
  name?: string;
  showKind?: boolean;
}

/** A link to the object that a reference names; plain text if the cluster does not serve its kind. */
export function ObjectLink({ apiVersion = "v1", kind = "", namespace, name, showKind }: Props): ReactNode {
  const resource = findKind(useCatalog().data, apiVersion, kind);
  if (!name) return null;
  const url = resource && objectUrl(resource.id, resource.namespaced ? namespace : undefined, name);
  return (
    <span title={`${kind} ${name}`}>
      {showKind && <span className="muted">{kind} </span>}
      {url ? <Link to={url}>{name}</Link> : name}
    </span>
  );
}
