import { expect, test } from "vitest";
import { pageAt, PAGES } from "../../src/logic/menu";

test.each([
  ["", "Overview"],
  ["tasks", "Tasks"],
  ["tasks/jobs", "Jobs"],
  ["tasks/workers", "Workers"],
  ["tasks/unknown", "Tasks"],
  ["queues/mailers/emails/workers", "Queues"],
  ["topics/jobs/schedules", "Topics"],
  ["access/rules", "Access"],
  ["nowhere", undefined],
])("the address #/%s belongs to the page %s", (path, title) => {
  expect(pageAt(path.split("/").filter(Boolean))?.title).toBe(title);
});

test("each page has a letter of its own", () => {
  expect(new Set(PAGES.map(({ shortcut }) => shortcut)).size).toBe(PAGES.length);
});
