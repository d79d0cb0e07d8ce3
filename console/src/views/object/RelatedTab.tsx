import { useQuery } from "@tanstack/react-query";
import type { OwnerReference } from "kubernetes-types/meta/v1";
import { Search } from "lucide-react";
import type { ReactNode } from "react";
import { findDependents } from "../../api/dependents";
import { findKind, useCatalog } from "../../api/queries";
import { useWatch } from "../../api/useWatch";
import { SERVICE_NAME_LABEL } from "../../core/endpoints";
import { nameOf, valueAt } from "../../core/object";
import { formatSelector } from "../../core/selector";
import { Badge, None } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Card } from "../../ui/Card";
import { ObjectLink } from "../../ui/ObjectLink";
import { Notice } from "../../ui/States";
import { ListCard } from "../list/ListCard";
import type { Subject } from "../subject";

/** The dependents that built-in controllers create. These are followed live. */
const KNOWN_DEPENDENTS: Record<string, string[]> = {
  "deployments.apps": ["replicasets.apps"],
  "replicasets.apps": ["pods"],
  "statefulsets.apps": ["pods", "controllerrevisions.apps"],
  "daemonsets.apps": ["pods", "controllerrevisions.apps"],
  "cronjobs.batch": ["jobs.batch"],
  "jobs.batch": ["pods"],
  replicationcontrollers: ["pods"],
  services: ["endpointslices.discovery.k8s.io"],
};

/** Owner references may form a cycle, and each level costs a watch per owner. */
const MAX_OWNER_DEPTH = 3;
const MAX_DEPENDENTS = 500;

export function RelatedTab(subject: Subject): ReactNode {
  const { resource, object } = subject;
  const { namespace, ownerReferences = [] } = object.metadata ?? {};
  const known = KNOWN_DEPENDENTS[resource.id] ?? [];
  const labels = formatSelector(
    resource.id === "services" ? { [SERVICE_NAME_LABEL]: nameOf(object) } : valueAt(object, "spec", "selector"),
  );
  return (
    <div className="scroll stack">
      <Card title="Owners">
        {ownerReferences.length > 0 ? (
          <Owners references={ownerReferences} namespace={namespace} depth={1} />
        ) : (
          <None>None</None>
        )}
      </Card>
      {known.map((id) => (
        <ListCard key={id} id={id} namespace={namespace} labels={labels} owner={object} />
      ))}
      <OtherDependents {...subject} known={known} />
    </div>
  );
}

interface OwnerProps {
  namespace: string | undefined;
  depth: number;
}

function Owners({ references, ...rest }: OwnerProps & { references: OwnerReference[] }): ReactNode {
  return (
    <ul className="tree">
      {references.map((reference) => (
        <Owner key={reference.uid} reference={reference} {...rest} />
      ))}
    </ul>
  );
}

function Owner({ reference, namespace, depth }: OwnerProps & { reference: OwnerReference }): ReactNode {
  const { apiVersion, kind, name, uid, controller } = reference;
  const resource = findKind(useCatalog().data, apiVersion, kind);
  const { rows, loaded, failure } = useWatch(
    resource && { resource, namespace: resource.namespaced ? namespace : undefined, name },
  );
  const owner = rows.find(({ object }) => object.metadata?.uid === uid)?.object;
  const above = owner?.metadata?.ownerReferences ?? [];
  return (
    <li>
      <span className="row">
        <ObjectLink apiVersion={apiVersion} kind={kind} namespace={namespace} name={name} showKind />
        {controller && <Badge tone="neutral">controller</Badge>}
        {failure ? <Badge tone="warn">unreadable</Badge> : loaded && !owner && <Badge tone="warn">deleted</Badge>}
      </span>
      {above.length > 0 && depth < MAX_OWNER_DEPTH && (
        <Owners references={above} namespace={namespace} depth={depth + 1} />
      )}
    </li>
  );
}

/** Any kind can hold dependents, and finding them takes a list of each, so the user asks for it. */
function OtherDependents({ object, known }: Subject & { known: string[] }): ReactNode {
  const resources = useCatalog().data?.resources.filter(({ id }) => !known.includes(id)) ?? [];
  const { data, isFetching, refetch } = useQuery({
    queryKey: ["dependents", object.metadata?.uid],
    queryFn: ({ signal }) => findDependents(object, resources, signal),
    enabled: false,
  });
  const button = (
    <Button icon={Search} disabled={isFetching} aria-busy={isFetching} onClick={() => void refetch()}>
      Search all kinds
    </Button>
  );
  return (
    <Card title={known.length > 0 ? "Other dependents" : "Dependents"} aside={button}>
      <div className="stack">
        {!data?.found.length && <None>{data ? "None found" : "Not searched yet"}</None>}
        {data && data.found.length > 0 && (
          <ul className="tree">
            {data.found.slice(0, MAX_DEPENDENTS).map(({ resource, object: { metadata } }) => (
              <li key={metadata?.uid}>
                <ObjectLink
                  apiVersion={resource.apiVersion}
                  kind={resource.kind}
                  namespace={metadata?.namespace}
                  name={metadata?.name}
                  showKind
                />
              </li>
            ))}
            {data.found.length > MAX_DEPENDENTS && <li>and {data.found.length - MAX_DEPENDENTS} more</li>}
          </ul>
        )}
        {data && data.unsearched.length > 0 && (
          <Notice tone="warn">These could not be listed: {data.unsearched.join(", ")}</Notice>
        )}
      </div>
    </Card>
  );
}
