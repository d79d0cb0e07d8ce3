import { useState, type KeyboardEvent, type ReactNode } from "react";
import { useNavigate } from "react-router";
import { Dialog } from "../ui/Dialog";
import { SearchField } from "../ui/Fields";
import { Stale } from "../ui/States";
import { useSearch } from "./useSearch";

/** Goes to a kind or to an object. */
export function Palette({ namespace, onClose }: { namespace: string; onClose: () => void }): ReactNode {
  const navigate = useNavigate();
  const [query, setQuery] = useState("");
  // By URL, so that the choice stays while further results arrive.
  const [chosenUrl, setChosenUrl] = useState<string>();
  const { results, remarks, stale } = useSearch(query, namespace);
  const active = Math.max(
    results.findIndex(({ url }) => url === chosenUrl),
    0,
  );

  const go = (url: string) => {
    onClose();
    void navigate(url);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    const chosen = results[active];
    if (step) setChosenUrl((results[active + step] ?? chosen)?.url);
    else if (event.key === "Enter" && chosen) go(chosen.url);
    else if (event.key === "Escape") onClose();
    else return;
    event.preventDefault();
  };

  return (
    <Dialog className="palette" title="Search" onClose={onClose}>
      <SearchField
        role="combobox"
        aria-label="Name or kind"
        aria-expanded
        aria-controls="palette-results"
        aria-activedescendant={`palette-result-${active}`}
        placeholder="A name, a kind, or both: deploy web"
        value={query}
        onKeyDown={onKeyDown}
        onChange={(event) => {
          setQuery(event.target.value);
          setChosenUrl(undefined);
        }}
      />
      <Stale error={stale} />
      <ul id="palette-results" role="listbox" aria-label="Results">
        {results.map(({ label, note, url }, index) => (
          <li
            key={url}
            id={`palette-result-${index}`}
            role="option"
            aria-selected={index === active}
            onClick={() => go(url)}
            onPointerMove={() => setChosenUrl(url)}
          >
            <span className="clip">{label}</span>
            <span className="faint">{note}</span>
          </li>
        ))}
      </ul>
      {remarks.length > 0 && (
        <p className="faint" role="status">
          {remarks.join(" ")}
        </p>
      )}
    </Dialog>
  );
}
