import { Search, type LucideIcon } from "lucide-react";
import type { ComponentProps, ReactNode } from "react";

export function SearchField({
  icon: Icon = Search,
  ...rest
}: ComponentProps<"input"> & { icon?: LucideIcon }): ReactNode {
  return (
    <span className="search-field">
      <Icon size={14} aria-hidden />
      <input type="search" spellCheck={false} autoComplete="off" {...rest} />
    </span>
  );
}

interface CheckboxProps {
  checked: boolean;
  onChange: (checked: boolean) => void;
  children: ReactNode;
}

export function Checkbox({ checked, onChange, children }: CheckboxProps): ReactNode {
  return (
    <label className="field">
      <input type="checkbox" checked={checked} onChange={(event) => onChange(event.target.checked)} />
      {children}
    </label>
  );
}

interface SelectProps {
  label: string;
  value: string;
  options: string[];
  onChange: (value: string) => void;
}

export function Select({ label, value, options, onChange }: SelectProps): ReactNode {
  return (
    <label className="field">
      <span className="muted">{label}</span>
      <select value={value} onChange={(event) => onChange(event.target.value)}>
        {options.map((option) => (
          <option key={option}>{option}</option>
        ))}
      </select>
    </label>
  );
}
