import type { Ingress, IngressBackend } from "kubernetes-types/networking/v1";
import type { ReactNode } from "react";
import { None } from "../../../ui/Badge";
import { Card, Facts, PlainTable } from "../../../ui/Card";
import { ObjectLink } from "../../../ui/ObjectLink";
import type { Subject } from "../../subject";

function Backend({ service, resource, namespace }: IngressBackend & { namespace?: string }): ReactNode {
  // A link needs only the group of the API version.
  if (resource)
    return <ObjectLink {...resource} apiVersion={`${resource.apiGroup ?? ""}/`} namespace={namespace} showKind />;
  return (
    <>
      <ObjectLink kind="Service" namespace={namespace} name={service?.name} />:
      {service?.port?.name ?? service?.port?.number}
    </>
  );
}

export function IngressSummary({ object }: Subject): ReactNode {
  const { metadata, spec = {}, status } = object as Ingress;
  const namespace = metadata?.namespace;
  const addresses = status?.loadBalancer?.ingress?.map(({ ip, hostname }) => ip ?? hostname).join(", ");
  const rules = (spec.rules ?? []).flatMap(
    ({ host = "*", http }) =>
      http?.paths.map(({ path, pathType, backend }): ReactNode[] => [
        host,
        path,
        pathType,
        <Backend key="backend" {...backend} namespace={namespace} />,
      ]) ?? [[host, "", "", "Default backend"]],
  );
  const certificates = (spec.tls ?? []).map(({ secretName, hosts }) => [
    secretName ? <ObjectLink kind="Secret" namespace={namespace} name={secretName} /> : <None />,
    hosts?.join(", ") ?? "*",
  ]);
  return (
    <>
      <Card title="Ingress">
        <Facts
          facts={[
            [
              "Class",
              spec.ingressClassName && (
                <ObjectLink apiVersion={object.apiVersion} kind="IngressClass" name={spec.ingressClassName} />
              ),
            ],
            ["Address", addresses || <None>Not assigned</None>],
            ["Default backend", spec.defaultBackend && <Backend {...spec.defaultBackend} namespace={namespace} />],
          ]}
        />
      </Card>
      {rules.length > 0 && (
        <Card title="Rules" flush>
          <PlainTable head={["Host", "Path", "Path type", "Backend"]} rows={rules} />
        </Card>
      )}
      {certificates.length > 0 && (
        <Card title="TLS" flush>
          <PlainTable head={["Secret", "Hosts"]} rows={certificates} />
        </Card>
      )}
    </>
  );
}
