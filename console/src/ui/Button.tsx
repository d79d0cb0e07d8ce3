import type { LucideIcon } from "lucide-react";
import type { ComponentProps, ReactNode } from "react";

interface Props extends ComponentProps<"button"> {
  icon?: LucideIcon;
  variant?: "primary" | "danger" | "quiet";
  /** Disables the button and says why. Unlike `disabled`, it stays focusable. */
  denial?: string;
}

export function Button({ icon: Icon, variant, denial, children, onClick, ...rest }: Props): ReactNode {
  return (
    <button
      type="button"
      className={`button ${variant ?? ""}`}
      aria-disabled={denial ? true : undefined}
      title={denial ?? rest["aria-label"]}
      onClick={denial ? undefined : onClick}
      {...rest}
    >
      {Icon && <Icon size={14} aria-hidden />}
      {children}
    </button>
  );
}
