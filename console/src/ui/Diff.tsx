import { unifiedMergeView } from "@codemirror/merge";
import { EditorState } from "@codemirror/state";
import { EditorView } from "@codemirror/view";
import { useEffect, useRef, type ReactNode } from "react";
import { useYaml } from "../api/yaml";
import { yamlExtensions } from "./codemirror";
import { Failed, Loading } from "./States";

/** Compares the YAML of two values. */
export function Diff(values: { before: unknown; after: unknown }): ReactNode {
  const { data: [before, after] = [], error } = useYaml(values.before, values.after);
  if (error) return <Failed error={error} />;
  return before && after ? <TextDiff before={before} after={after} /> : <Loading />;
}

function TextDiff({ before, after }: { before: string; after: string }): ReactNode {
  const parent = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const view = new EditorView({
      parent: parent.current ?? undefined,
      doc: after,
      extensions: [
        yamlExtensions("Changes"),
        EditorState.readOnly.of(true),
        unifiedMergeView({ original: before, mergeControls: false, collapseUnchanged: { margin: 4 } }),
      ],
    });
    return () => view.destroy();
  }, [before, after]);
  return <div className="code" ref={parent} />;
}
