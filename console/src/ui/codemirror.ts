/** The CodeMirror configuration that the editor and the diff share. Colours come from the style sheets. */
import { yaml } from "@codemirror/lang-yaml";
import { syntaxHighlighting } from "@codemirror/language";
import { search, searchKeymap } from "@codemirror/search";
import type { Extension } from "@codemirror/state";
import { EditorView, keymap, lineNumbers } from "@codemirror/view";
import { classHighlighter } from "@lezer/highlight";
import { cspNonce } from "../api/browser";

export function yamlExtensions(label: string): Extension {
  return [
    EditorView.cspNonce.of(cspNonce()),
    EditorView.contentAttributes.of({ "aria-label": label }),
    EditorView.lineWrapping,
    lineNumbers(),
    yaml(),
    syntaxHighlighting(classHighlighter),
    search({ top: true }),
    keymap.of(searchKeymap),
  ];
}
