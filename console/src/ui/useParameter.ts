import { useNavigate, useSearchParams } from "react-router";

/** State that lives in the query of the URL. Changing it adds no history entry. */
export function useParameter(name: string): [string, (value: string) => void] {
  const [parameters] = useSearchParams();
  const navigate = useNavigate();
  const set = (value: string) => {
    // The current URL, so that two changes in one event both last.
    const next = new URLSearchParams(location.search);
    if (value) next.set(name, value);
    else next.delete(name);
    void navigate({ search: next.toString() }, { replace: true });
  };
  return [parameters.get(name) ?? "", set];
}
