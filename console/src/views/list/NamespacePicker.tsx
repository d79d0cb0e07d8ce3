import { Folder } from "lucide-react";
import type { ReactNode } from "react";
import { useWatch } from "../../api/useWatch";
import { NAMESPACES } from "../../core/resource";
import { SearchField } from "../../ui/Fields";

interface Props {
  /** Empty for all namespaces. */
  value: string;
  onChange: (namespace: string) => void;
}

/** A list of the namespaces, or a text field for users who may not list them. */
export function NamespacePicker({ value, onChange }: Props): ReactNode {
  const { rows, failure } = useWatch({ resource: NAMESPACES, table: "Metadata" });
  if (failure?.kind === "forbidden") {
    return (
      <SearchField
        key={value}
        icon={Folder}
        aria-label="Namespace"
        placeholder="All namespaces"
        defaultValue={value}
        onKeyDown={({ key, currentTarget }) => {
          if (key === "Enter") onChange(currentTarget.value.trim());
        }}
      />
    );
  }
  const names = new Set([...rows.map(({ key }) => key), value].filter(Boolean).sort());
  return (
    <select
      aria-label="Namespace"
      className="namespace-picker"
      value={value}
      onChange={(event) => onChange(event.target.value)}
    >
      <option value="">All namespaces</option>
      {[...names].map((name) => (
        <option key={name}>{name}</option>
      ))}
    </select>
  );
}
