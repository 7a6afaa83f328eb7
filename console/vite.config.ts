import { defineConfig } from "vitest/config";

// `npm run dev` serves the sources and asks this broker for everything else.
const broker = process.env["BROKER"] ?? "http://127.0.0.1:8080";
const paths = ["/broker", "/cluster", "/topics", "/groups", "/queues", "/tasks", "/failures", "/outboxes", "/workers", "/jobs", "/schedules", "/subjects", "/schemas", "/config", "/mode", "/users", "/acls", "/quotas", "/healthz", "/readyz", "/login", "/logout", "/whoami", "/docs", "/openapi.json", "/metrics"];

export default defineConfig({
  // All URLs are relative, so that a proxy can serve the broker under any path. The page itself is at the broker's root.
  base: "./",
  experimental: { renderBuiltUrl: (file, { hostType }) => (hostType === "html" ? `./console/${file}` : { relative: true }) },
  server: { proxy: Object.fromEntries(paths.map((path) => [path, broker])) },
  build: {
    outDir: "../src/logmq/protocols/http/console",
    emptyOutDir: true,
    target: ["chrome123", "firefox120", "safari17.5"], // the first ones with light-dark() in style sheets
    modulePreload: { polyfill: false },
    // One script for the first page. The screens that are loaded on demand import what they share from it.
    rolldownOptions: { output: { codeSplitting: { groups: [{ name: "index", tags: ["$initial"] }] } } },
    reportCompressedSize: true,
    license: { fileName: "licenses.txt" }, // of the libraries in the bundle
  },
  test: {
    projects: [
      { test: { name: "unit", include: ["tests/unit/**/*.test.ts"], isolate: false } },
      {
        test: {
          name: "browser",
          expect: { poll: { timeout: 20_000 } },
          globalSetup: "tests/browser/support/setup.ts",
          include: ["tests/browser/**/*.test.ts"],
          setupFiles: "tests/browser/support/console.ts",
          isolate: false, // two processes with a browser each run all files
          maxWorkers: 2,
          testTimeout: 60_000,
          hookTimeout: 60_000,
        },
      },
      {
        test: {
          name: "screenshots",
          globalSetup: "tests/browser/support/setup.ts",
          include: ["tests/screenshots.ts"],
          setupFiles: "tests/browser/support/console.ts",
          testTimeout: 600_000,
          hookTimeout: 60_000,
        },
      },
    ],
  },
});
