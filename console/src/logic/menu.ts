/** The pages of the menu in their groups, and which of those pages an address belongs to. */

import type { IconName } from "../ui/icon";

export interface MenuPage {
  title: string;
  icon: IconName;
  path: string[];
  /** The letter that leads to the page after `g`. */
  shortcut: string;
}

export interface MenuGroup {
  title: string;
  icon: IconName;
  pages: MenuPage[];
}

export const OVERVIEW: MenuPage = { title: "Overview", icon: "overview", path: [], shortcut: "o" };

export const MENU: MenuGroup[] = [
  {
    title: "Jobs",
    icon: "tasks",
    pages: [
      { title: "Tasks", icon: "tasks", path: ["tasks"], shortcut: "k" },
      { title: "Jobs", icon: "search", path: ["tasks", "jobs"], shortcut: "j" },
      { title: "Trees", icon: "trees", path: ["tasks", "trees"], shortcut: "e" },
      { title: "Workers", icon: "system", path: ["tasks", "workers"], shortcut: "w" },
      { title: "Queues", icon: "queues", path: ["queues"], shortcut: "q" },
      { title: "Schedules", icon: "clock", path: ["schedules"], shortcut: "p" },
    ],
  },
  {
    title: "Events",
    icon: "topics",
    pages: [
      { title: "Topics", icon: "topics", path: ["topics"], shortcut: "t" },
      { title: "Groups", icon: "groups", path: ["groups"], shortcut: "g" },
      { title: "Schemas", icon: "schemas", path: ["schemas"], shortcut: "r" },
    ],
  },
  {
    title: "Administration",
    icon: "settings",
    pages: [
      { title: "Cluster", icon: "cluster", path: ["cluster"], shortcut: "c" },
      { title: "Access", icon: "access", path: ["access"], shortcut: "a" },
      { title: "Settings", icon: "settings", path: ["settings"], shortcut: "s" },
    ],
  },
];

export const PAGES = [OVERVIEW, ...MENU.flatMap(({ pages }) => pages)];

/** The page of the menu whose path is the longest beginning of `path`; undefined for an unknown address. */
export function pageAt(path: readonly string[]): MenuPage | undefined {
  if (path.length === 0) return OVERVIEW;
  const matches = PAGES.filter((page) => page !== OVERVIEW && page.path.every((part, index) => part === path[index]));
  return matches.sort((one, other) => other.path.length - one.path.length)[0];
}
