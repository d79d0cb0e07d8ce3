import type { ConfigMap, Secret } from "kubernetes-types/core/v1";
import { Copy, Eye, EyeOff } from "lucide-react";
import { useState, type ReactNode } from "react";
import { formatBytes } from "../../../core/quantity";
import { decodedLength, decodeText } from "../../../core/secret";
import { Badge, None } from "../../../ui/Badge";
import { Button } from "../../../ui/Button";
import { Card } from "../../../ui/Card";
import { toast } from "../../../ui/Toasts";
import type { Subject } from "../../subject";

/** The entries of a ConfigMap or Secret. A secret value enters the page only when the user reveals it. */
export function DataSummary({ resource, object }: Subject): ReactNode {
  const isSecret = resource.id === "secrets";
  const { data = {}, binaryData = {}, immutable } = object as ConfigMap;
  const plain = Object.entries(isSecret ? {} : data);
  const encoded = Object.entries(isSecret ? data : binaryData);
  const aside = (
    <span className="row">
      {immutable && <Badge tone="neutral">immutable</Badge>}
      <span className="muted">{(object as Secret).type}</span>
    </span>
  );
  return (
    <Card title="Data" aside={aside}>
      <div className="stack">
        {plain.length + encoded.length === 0 && <None>None</None>}
        {plain.map(([name, text]) => (
          <Entry key={name} name={name} text={text} />
        ))}
        {encoded.map(([name, base64]) => {
          const text = decodeText(base64);
          const note = `${formatBytes(decodedLength(base64))}${text === undefined ? ", binary, as base64" : ""}`;
          return <Entry key={name} name={name} text={text ?? base64} note={note} isSecret={isSecret} />;
        })}
      </div>
    </Card>
  );
}

interface EntryProps {
  name: string;
  text: string;
  note?: string;
  isSecret?: boolean;
}

function Entry({ name, text, note, isSecret }: EntryProps): ReactNode {
  const [isHidden, setHidden] = useState(isSecret);
  return (
    <div className="entry">
      <div className="row">
        <strong>{name}</strong>
        <span className="faint">{note}</span>
        <span className="spacer" />
        {isSecret && (
          <Button
            icon={isHidden ? Eye : EyeOff}
            variant="quiet"
            aria-label={`${isHidden ? "Reveal" : "Hide"} ${name}`}
            onClick={() => setHidden(!isHidden)}
          />
        )}
        <Button
          icon={Copy}
          variant="quiet"
          aria-label={`Copy ${name}`}
          onClick={() => void navigator.clipboard.writeText(text).then(() => toast(`Copied ${name}.`))}
        />
      </div>
      <pre>{isHidden ? <None>••••••••••••</None> : text}</pre>
    </div>
  );
}
