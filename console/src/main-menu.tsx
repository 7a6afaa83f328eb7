/** The menu. A desktop lists all pages under their groups. A phone has a bar of the groups, and the pages of one group above the bar. */

import { query } from "./api/client";
import { broker } from "./link";
import { isTaskQueue } from "./logic/jobs";
import { MENU, OVERVIEW, pageAt, type MenuGroup, type MenuPage } from "./logic/menu";
import { link, route, type Route } from "./router";
import { accessIsOffered } from "./screens/access/access";
import { Icon, type IconName } from "./ui/icon";
import { narrow } from "./ui/screen";

/** The address of a page. From the pages of an application or of one of its queues, that application stays chosen. */
export function addressOf({ path }: MenuPage): string {
  return link(...path) + query(path[0] === "tasks" ? applicationAt(route.value) : {});
}

function applicationAt({ path: [section, group = "", topic = ""], query }: Route): Record<string, string | null> {
  if (section === "tasks") return { group: query.get("group"), queue: query.get("queue") };
  return section === "queues" && isTaskQueue({ group, topic }) ? { group } : {};
}

/** Whether a page is listed: a broker on local files has no cluster to show, and most users may not see who else there is. */
function isOffered({ path: [section] }: MenuPage): boolean {
  if (section === "cluster") return !!broker.value?.cluster;
  return section !== "access" || accessIsOffered();
}

/** Links to all pages that this user may open, with the current page marked. */
export function MainMenu() {
  const current = pageAt(route.value.path);
  return (
    <nav class="sections" aria-label="Sections">
      <Entry {...OVERVIEW} href={addressOf(OVERVIEW)} current={current === OVERVIEW && "page"} />
      {MENU.map((group) => (
        <Group key={group.title} {...group} pages={group.pages.filter(isOffered)} current={current} />
      ))}
    </nav>
  );
}

/** A title and its pages. On a phone the title leads to the first page, and only the current group lists its pages. */
function Group({ title, icon, pages, current }: MenuGroup & { current: MenuPage | undefined }) {
  const isCurrent = pages.some((page) => page === current);
  const list = (
    <div class="section-pages" role="group" aria-label={title}>
      {pages.map((page) => (
        <Entry {...page} key={page.title} href={addressOf(page)} current={page === current && "page"} />
      ))}
    </div>
  );
  return (
    <>
      {narrow.value ? <Entry title={title} icon={icon} href={addressOf(pages[0]!)} current={isCurrent && "true"} /> : <p class="section-title">{title}</p>}
      {(isCurrent || !narrow.value) && list}
    </>
  );
}

/** One link of the menu. */
function Entry({ title, icon, href, current }: { title: string; icon: IconName; href: string; current: "page" | "true" | false }) {
  return (
    <a href={href} aria-current={current || undefined}>
      <Icon name={icon} />
      <span>{title}</span>
    </a>
  );
}
