import { Moon, Sun, SunMoon } from "lucide-react";
import { useLayoutEffect, useState, type ReactNode } from "react";
import { readStorage, writeStorage } from "../api/browser";
import { Button } from "../ui/Button";

const KEY = "trireme.theme";
const THEMES = {
  system: { icon: SunMoon, next: "light" },
  light: { icon: Sun, next: "dark" },
  dark: { icon: Moon, next: "system" },
} as const;

function storedTheme(): keyof typeof THEMES {
  const stored = readStorage("localStorage", KEY);
  return stored === "light" || stored === "dark" ? stored : "system";
}

export function ThemeButton(): ReactNode {
  const [theme, setTheme] = useState(storedTheme);
  useLayoutEffect(() => {
    document.documentElement.style.colorScheme = theme === "system" ? "" : theme;
    writeStorage("localStorage", KEY, theme);
  }, [theme]);
  const { icon, next } = THEMES[theme];
  return (
    <Button
      icon={icon}
      variant="quiet"
      aria-label={`Theme: ${theme}. Switch to ${next}`}
      onClick={() => setTheme(next)}
    />
  );
}
