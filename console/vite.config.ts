import { defineConfig } from "vitest/config";

export default defineConfig({
  build: {
    target: ["chrome123", "firefox124", "safari17.5"],
    // The content security policy allows no fonts in data: URLs.
    assetsInlineLimit: 0,
    reportCompressedSize: false,
    // Libraries carry "use client" for frameworks that render on a server.
    rolldownOptions: { checks: { moduleLevelDirective: false } },
  },
  test: { include: ["src/**/*.test.ts"], pool: "threads", isolate: false },
});
