import { useMutation } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";
import { create } from "../api/edit";
import { useInfo } from "../api/queries";
import { parseManifest } from "../api/yaml";
import type { KubeObject } from "../core/object";
import { Button } from "../ui/Button";
import { Editor } from "../ui/Editor";
import { ObjectLink } from "../ui/ObjectLink";
import { Page } from "../ui/Page";
import { ErrorNotice, Notice } from "../ui/States";
import { useParameter } from "../ui/useParameter";
import { useDraft } from "./useDraft";

/** Creates the objects of a manifest in order. After an error, the editor keeps those that were not created. */
export function CreatePage(): ReactNode {
  const [draft, setDraft] = useDraft("create");
  const [created, setCreated] = useState<KubeObject[]>([]);
  const [chosen] = useParameter("namespace");
  const own = useInfo().data?.namespace;
  const namespace = chosen || (own ?? "default");
  const text = draft?.text ?? "";
  const setText = (next: string) => setDraft(next ? { base: "", text: next } : undefined);

  const { mutate, isPending, error } = useMutation({
    mutationFn: async () => {
      setCreated([]);
      const objects = await parseManifest(text);
      for (const [index, { json }] of objects.entries()) {
        const result = await create(json, namespace);
        setCreated((before) => [...before, result]);
        setText(
          objects
            .slice(index + 1)
            .map(({ yaml }) => yaml)
            .join("---\n"),
        );
      }
    },
  });

  return (
    <Page title="Create">
      <div className="toolbar">
        <span className="muted">
          Paste a YAML or JSON manifest. Objects without a namespace go into <strong>{namespace}</strong>.
        </span>
        <span className="spacer" />
        <Button variant="primary" disabled={isPending || !text.trim()} aria-busy={isPending} onClick={() => mutate()}>
          Create
        </Button>
      </div>
      <div className="panel">
        {created.length > 0 && (
          <Notice tone="good">
            <span className="row">
              Created:
              {created.map(({ apiVersion, kind, metadata }) => (
                <ObjectLink
                  key={metadata?.uid}
                  apiVersion={apiVersion}
                  kind={kind}
                  namespace={metadata?.namespace}
                  name={metadata?.name}
                  showKind
                />
              ))}
            </span>
          </Notice>
        )}
        <ErrorNotice error={error} />
        <Editor label="Manifest" text={text} onChange={isPending ? undefined : setText} />
      </div>
    </Page>
  );
}
