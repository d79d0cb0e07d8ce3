import { useEffect } from "react";

/** Ctrl+K opens the palette, and `/` focuses the page's search field. Editors and terminals keep their keys. */
export function useShortcuts(setPaletteOpen: (open: boolean) => void): void {
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent) => {
      const target = event.target as HTMLElement;
      if (event.defaultPrevented || target.closest(".xterm, dialog")) return;
      if (event.key === "k" && (event.ctrlKey || event.metaKey)) {
        event.preventDefault();
        setPaletteOpen(true);
      } else if (event.key === "/" && !target.closest("input, textarea, select, [contenteditable=true]")) {
        event.preventDefault();
        document.querySelector<HTMLElement>('[aria-keyshortcuts="/"]')?.focus();
      }
    };
    document.addEventListener("keydown", onKeyDown);
    return () => document.removeEventListener("keydown", onKeyDown);
  }, [setPaletteOpen]);
}
