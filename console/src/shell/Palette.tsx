import { useState, type KeyboardEvent, type ReactNode } from "react";
import { useNavigate } from "react-router-dom";
import { useCatalog } from "../api/queries";
import { useWatch } from "../api/useWatch";
import { listUrl, objectUrl } from "../core/links";
import { nameOf } from "../core/object";
import { searchResources, titleOf } from "../core/resource";
import { searchRows } from "../core/rows";
import { Dialog } from "../ui/Dialog";
import { SearchField } from "../ui/Fields";
import { ErrorNotice } from "../ui/States";

const MAX_RESULTS = 10;

/** Goes to a kind (`deploy`) or to an object (`deploy web`), with the names that kubectl accepts. */
export function Palette({ namespace, onClose }: { namespace: string; onClose: () => void }): ReactNode {
  const navigate = useNavigate();
  const [query, setQuery] = useState("");
  const [active, setActive] = useState(0);
  const [kind = "", ...words] = query.trimStart().split(/[\s/]/);
  const resources = searchResources(useCatalog().data?.resources ?? [], kind);
  const resource = words.length > 0 ? resources[0] : undefined;
  const { rows, loaded, failure } = useWatch(
    resource && { resource, namespace: (resource.namespaced && namespace) || undefined, table: "Metadata" },
  );

  const results = resource
    ? searchRows(rows, words.join(" "), ({ object }) => nameOf(object))
        .slice(0, MAX_RESULTS)
        .map(({ object }) => ({
          label: nameOf(object),
          note: [resource.kind, object.metadata?.namespace].filter(Boolean).join(" in "),
          url: objectUrl(resource.id, object.metadata?.namespace, nameOf(object)),
        }))
    : resources
        .slice(0, MAX_RESULTS)
        .map((found) => ({ label: titleOf(found), note: found.apiVersion, url: listUrl(found.id, { namespace }) }));

  const go = (url: string) => {
    onClose();
    navigate(url);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    const chosen = results[active];
    if (step) setActive(Math.max(Math.min(active + step, results.length - 1), 0));
    else if (event.key === "Enter" && chosen) go(chosen.url);
    else if (event.key === "Escape") onClose();
    else return;
    event.preventDefault();
  };

  return (
    <Dialog className="palette" title="Go to" onClose={onClose}>
      <SearchField
        role="combobox"
        aria-label="Kind and name"
        aria-expanded
        aria-controls="palette-results"
        aria-activedescendant={`palette-result-${active}`}
        placeholder="A kind, then a name: deploy web"
        value={query}
        onKeyDown={onKeyDown}
        onChange={(event) => {
          setQuery(event.target.value);
          setActive(0);
        }}
      />
      <ErrorNotice error={failure} />
      <ul id="palette-results" role="listbox" aria-label="Results">
        {results.map(({ label, note, url }, index) => (
          <li
            key={url}
            id={`palette-result-${index}`}
            role="option"
            aria-selected={index === active}
            onClick={() => go(url)}
            onPointerMove={() => setActive(index)}
          >
            <span className="clip">{label}</span>
            <span className="faint">{note}</span>
          </li>
        ))}
      </ul>
      {results.length === 0 && !failure && (
        <p className="faint">{resource && !loaded ? "Loading…" : "Nothing matches."}</p>
      )}
    </Dialog>
  );
}
