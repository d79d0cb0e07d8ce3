import type { ResourceQuota } from "kubernetes-types/core/v1";
import type { ReactNode } from "react";
import { formatBytes, formatCpu, formatNumber, parseQuantity } from "../../../core/quantity";
import { None } from "../../../ui/Badge";
import { Card, Facts, type Fact } from "../../../ui/Card";
import { Meter } from "../../../ui/Meter";
import type { Subject } from "../../subject";

function formatFor(resource: string): (value: number) => string {
  if (/^(requests\.|limits\.)?cpu$/.test(resource)) return formatCpu;
  return /(^|requests\.|limits\.)(memory|(ephemeral-)?storage|hugepages-\w+)$/.test(resource)
    ? formatBytes
    : formatNumber;
}

export function QuotaSummary({ object }: Subject): ReactNode {
  const { spec, status } = object as ResourceQuota;
  const usage = Object.entries(spec?.hard ?? {}).map(([name, hard]): Fact => {
    const used = parseQuantity(status?.used?.[name]);
    if (used === undefined) return [name, <None key={name}>{`Unknown / ${hard}`}</None>];
    return [
      name,
      <Meter key={name} label={name} value={used} total={parseQuantity(hard) ?? 0} format={formatFor(name)} />,
    ];
  });
  const selected = (spec?.scopeSelector?.matchExpressions ?? []).map(({ scopeName, operator, values }) =>
    values ? `${scopeName} ${operator} (${values.join(", ")})` : `${scopeName} ${operator}`,
  );
  return (
    <Card title="ResourceQuota" aside={<None>used / hard</None>}>
      <Facts facts={[...usage, ["Scopes", [...(spec?.scopes ?? []), ...selected].join(", ")]]} />
    </Card>
  );
}
