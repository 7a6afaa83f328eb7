/** The frame around every screen: navigation, the state of the connection, shortcuts. */

import { useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { loginNeeded, words } from "./api/client";
import { broker, hidden, lostSince } from "./link";
import { clock } from "./logic/format";
import { MainMenu } from "./main-menu";
import { link, route, type Route } from "./router";
import { Access } from "./screens/access/access";
import { ChangeUser } from "./screens/access/users";
import { Groups } from "./screens/groups";
import { Login } from "./screens/login";
import { Missing } from "./screens/missing";
import { Overview } from "./screens/overview";
import { Queues } from "./screens/queues";
import { Subjects } from "./screens/registry/subjects";
import { SchedulesScreen } from "./screens/schedules";
import { Settings } from "./screens/settings";
import { Topics } from "./screens/topics";
import { logout, who } from "./session";
import { Shortcuts } from "./shortcuts";
import { theme, type Theme } from "./theme";
import { Button, Segmented } from "./ui/controls";
import { Icon, Logo, type IconName } from "./ui/icon";
import { onDemand } from "./ui/on-demand";
import { Toast, warn } from "./ui/toast";

const ApplicationScreen = onDemand(async () => (await import("./screens/tasks/application")).ApplicationScreen);
const ClusterScreen = onDemand(async () => (await import("./screens/cluster")).ClusterScreen);
const GroupScreen = onDemand(async () => (await import("./screens/group/group")).GroupScreen);
const QueueScreen = onDemand(async () => (await import("./screens/queue/queue")).QueueScreen);
const SubjectScreen = onDemand(async () => (await import("./screens/registry/subject")).SubjectScreen);
const TopicScreen = onDemand(async () => (await import("./screens/topic/topic")).TopicScreen);

export function App() {
  const main = useRef<HTMLElement>(null);
  const { path } = route.value;
  const page = link(...path.slice(0, path[0] === "queues" ? 3 : 2)); // a queue has two names
  useArrival(main, page);
  if (loginNeeded.value && who.value === null) return <Login />;
  return (
    <>
      <a
        class="skip"
        href="#main"
        onClick={(event) => {
          event.preventDefault();
          main.current?.focus();
        }}
      >
        Skip to the content
      </a>
      <div class="shell">
        <Navigation />
        <main id="main" ref={main} tabIndex={-1}>
          <Lost />
          <Screen key={page} route={route.value} />
        </main>
      </div>
      <Shortcuts />
      <Toast />
      {loginNeeded.value && <Login />}
    </>
  );
}

function Screen({ route: { path, query } }: { route: Route }) {
  const [section, name, tab] = path;
  if (section === undefined) return <Overview />;
  if (section === "topics") {
    return name === undefined ? <Topics /> : <TopicScreen name={name} tab={tab ?? "messages"} query={query} />;
  }
  if (section === "queues") {
    const [, group, topic, part] = path;
    return group === undefined || topic === undefined ? <Queues /> : <QueueScreen group={group} topic={topic} tab={part} query={query} />;
  }
  if (section === "tasks") return <ApplicationScreen tab={name} query={query} />;
  if (section === "schedules") return <SchedulesScreen />;
  if (section === "groups") return name === undefined ? <Groups /> : <GroupScreen name={name} tab={tab} />;
  if (section === "schemas") return name === undefined ? <Subjects /> : <SubjectScreen name={name} version={tab} query={query} />;
  if (section === "settings") return <Settings />;
  if (section === "access") return <Access part={name} />;
  if (section === "cluster") return <ClusterScreen />;
  return <Missing />;
}

/** A new screen begins at its top, and the keyboard with it; the first one is left as the browser has it. */
function useArrival(main: { current: HTMLElement | null }, page: string): void {
  const seen = useRef(page);
  // Before the next key: the focus may be taken from nothing that a key has led to.
  useLayoutEffect(() => {
    if (seen.current === page) return;
    seen.current = page;
    scrollTo({ top: 0, behavior: "instant" });
    main.current?.focus({ preventScroll: true });
  }, [page]);
}

/** The side of the window: the menu, the state of the broker, and the user's own controls. */
function Navigation() {
  return (
    <header class="side">
      <a class="brand" href="#/" aria-label="LogMQ, overview">
        <Logo />
        <span>LogMQ</span>
      </a>
      <MainMenu />
      <div class="side-foot">
        <State />
        <User />
        <ThemeSwitch />
      </div>
    </header>
  );
}

/** Who is logged in, the own password, and the way out; nothing where the broker asks nobody. */
function User() {
  const changing = useSignal(false);
  if (who.value === null || who.value.method === null) return null;
  const name = who.value.principal.replace(/^User:/, "");
  const shown = (
    <span class="user-name" title={name}>
      {name}
    </span>
  );
  if (who.value.method !== "cookie") {
    return (
      <div class="user">
        <Icon name="user" />
        {shown}
      </div>
    );
  }
  return (
    <div class="user">
      <Button icon="user" label={`Account of ${name}`} look="quiet" onClick={() => (changing.value = true)}>
        {shown}
      </Button>
      <Button
        icon="leave"
        label={`Log out ${name}`}
        look="quiet"
        onClick={() => logout().catch((error: unknown) => warn(words(error)))}
      />
      {changing.value && <ChangeUser name={name} onClose={() => (changing.value = false)} />}
    </div>
  );
}

/** Whether the broker is there, and which one it is. */
function State() {
  const facts = broker.value;
  const lost = lostSince.value !== null;
  const unseen = hidden.value !== null;
  const tone = lost ? "bad" : unseen ? "good" : facts === null ? "plain" : facts.ready ? "good" : "warn";
  const status = lost ? "No answer" : unseen ? "Connected" : facts === null ? "Connecting" : facts.ready ? "Ready" : facts.status;
  return (
    <div class="state">
      <span class={`dot dot-${tone}`} aria-hidden="true" />
      <span class="state-text">
        <b>{status}</b>
        <span>{location.host}</span>
      </span>
    </div>
  );
}

const THEMES: readonly (readonly [Theme, IconName, string])[] = [
  ["light", "sun", "Light"],
  ["system", "system", "System"],
  ["dark", "moon", "Dark"],
];

function ThemeSwitch() {
  return (
    <div class="theme">
      <Segmented
        label="Colours"
        value={theme.value}
        onChange={(value) => (theme.value = value)}
        options={THEMES.map(([value, icon, title]) => [value, <ThemeIcon icon={icon} title={title} />] as const)}
      />
    </div>
  );
}

function ThemeIcon({ icon, title }: { icon: IconName; title: string }) {
  return (
    <span title={title}>
      <Icon name={icon} />
      <span class="unseen">{title}</span>
    </span>
  );
}

/** Says that the broker is gone; what was loaded stays on the screen. */
function Lost() {
  const since = lostSince.value;
  const was = useSignal(false);
  was.value ||= since !== null;
  if (!was.value) return null;
  return (
    <div class="lost-place" role="status">
      {since !== null && (
        <p class="lost">
          <Icon name="warning" />
          <span>
            <b>The broker has not responded since {clock(since)}.</b> Retrying every second; the data shown may be out of date.
          </span>
        </p>
      )}
    </div>
  );
}
