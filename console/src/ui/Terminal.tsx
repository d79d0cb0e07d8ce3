import { FitAddon } from "@xterm/addon-fit";
import { Terminal as XTerm } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { useEffect, useEffectEvent, useRef, type ReactNode } from "react";
import { cspNonce } from "../api/browser";
import { openShell, type ShellTarget } from "../api/exec";

const FONT = '13px "JetBrains Mono"';

// xterm adds style elements, and style attributes to spans, and has no option for a content security policy.
// Under ours the first need the nonce, and the second must go through the CSSOM.
const createElement = document.createElement.bind(document);
Reflect.set(document, "createElement", (tag: string, options?: ElementCreationOptions) => {
  const element = createElement(tag, options);
  if (tag === "style") element.nonce = cspNonce();
  if (tag === "span") element.setAttribute = setAttributeOrStyle;
  return element;
});

function setAttributeOrStyle(this: HTMLElement, name: string, value: string): void {
  if (name === "style") this.style.cssText = value;
  else Element.prototype.setAttribute.call(this, name, value);
}

// xterm measures its cells once, so the font must be there first.
await document.fonts.load(FONT).catch(() => undefined);

interface Props extends ShellTarget {
  onOpen: () => void;
  onClose: (message: string) => void;
}

export function Terminal({ namespace, pod, container, onOpen, onClose }: Props): ReactNode {
  const parent = useRef<HTMLDivElement>(null);
  const opened = useEffectEvent(onOpen);
  const closed = useEffectEvent(onClose);

  useEffect(() => {
    const element = parent.current;
    if (!element) return;
    const terminal = new XTerm({
      fontFamily: '"JetBrains Mono", monospace',
      fontSize: 13,
      cursorBlink: true,
      scrollback: 5000,
      theme: { background: "#0d1117", foreground: "#dbe1ea" },
      // Output cannot open links.
      linkHandler: { activate: () => undefined },
    });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(element);
    // The shell needs Tab, so Shift+Tab is the way out for the keyboard.
    terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
    const shell = openShell(
      { namespace, pod, container },
      {
        onOpen: () => {
          shell.resize(terminal.cols, terminal.rows);
          terminal.focus();
          opened();
        },
        onOutput: (bytes) => terminal.write(bytes),
        onClose: (message) => closed(message),
      },
    );
    terminal.onData(shell.write);
    terminal.onResize(({ cols, rows }) => shell.resize(cols, rows));
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(element);
    return () => {
      observer.disconnect();
      shell.close();
      terminal.dispose();
    };
  }, [namespace, pod, container]);

  return (
    <div className="terminal-frame">
      <div ref={parent} />
    </div>
  );
}
