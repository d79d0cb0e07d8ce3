import type { Pod } from "kubernetes-types/core/v1";
import { useParameter } from "../../ui/useParameter";

interface ContainerChoice {
  label: string;
  value: string;
  options: string[];
  onChange: (name: string) => void;
}

/** The container that the URL names, or else the one that kubectl would take. The result suits a Select. */
export function useContainer({ metadata, spec }: Pod): ContainerChoice {
  const [chosen, onChange] = useParameter("container");
  const options = [spec?.containers, spec?.initContainers, spec?.ephemeralContainers].flatMap(
    (all) => all?.map(({ name }) => name) ?? [],
  );
  const preferred = [chosen, metadata?.annotations?.["kubectl.kubernetes.io/default-container"], options[0]];
  return {
    label: "Container",
    value: preferred.find((name) => name && options.includes(name)) ?? "",
    options,
    onChange,
  };
}
