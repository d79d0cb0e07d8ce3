import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { foldGutter } from "@codemirror/language";
import { EditorState } from "@codemirror/state";
import { EditorView, keymap } from "@codemirror/view";
import { useEffect, useEffectEvent, useRef, type ReactNode } from "react";
import { yamlExtensions } from "./codemirror";

interface Props {
  label: string;
  text: string;
  /** Without it the text is read-only. */
  onChange?: (text: string) => void;
  /** Keeps the cursor and the undo history while something else is shown. */
  hidden?: boolean;
}

/** Replaces only what differs, so that the scroll position and the selection survive a live update. */
function replaceText(view: EditorView, text: string): void {
  const old = view.state.doc.toString();
  if (old === text) return;
  const shorter = Math.min(old.length, text.length);
  let [head, tail] = [0, 0];
  while (head < shorter && old[head] === text[head]) head++;
  while (tail < shorter - head && old.at(-1 - tail) === text.at(-1 - tail)) tail++;
  view.dispatch({ changes: { from: head, to: old.length - tail, insert: text.slice(head, text.length - tail) } });
}

/** Left to itself, Chromium replaces a highlighted selection by way of inline styles, which the policy forbids. */
const typeOverSelection = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    const { state } = view;
    if (inputType !== "insertText" || data === null || state.readOnly || state.selection.main.empty) return false;
    view.dispatch(state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
    return true;
  },
});

export function Editor({ label, text, onChange, hidden }: Props): ReactNode {
  const parent = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(null);
  const readOnly = !onChange;
  const currentText = useEffectEvent(() => text);
  const changed = useEffectEvent((next: string) => {
    if (next !== text) onChange?.(next);
  });

  useEffect(() => {
    const editor = new EditorView({
      parent: parent.current ?? undefined,
      doc: currentText(),
      extensions: [
        yamlExtensions(label),
        foldGutter(),
        history(),
        typeOverSelection,
        keymap.of([...defaultKeymap, ...historyKeymap]),
        EditorState.readOnly.of(readOnly),
        EditorView.updateListener.of(({ docChanged, state }) => {
          if (docChanged) changed(state.doc.toString());
        }),
      ],
    });
    view.current = editor;
    if (!readOnly) editor.focus();
    return () => editor.destroy();
  }, [label, readOnly]);

  useEffect(() => {
    // While the user types, the editor is ahead of the property.
    if (view.current && (readOnly || !view.current.hasFocus)) replaceText(view.current, text);
  }, [text, readOnly]);

  return <div className="code" ref={parent} hidden={hidden} />;
}
