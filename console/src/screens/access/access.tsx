/** Who may use the broker, for what, and how much. Each part is shown to those who may see it. */

import { link } from "../../router";
import { mayCluster, who } from "../../session";
import { Notice, Page, Tabs } from "../../ui/page";
import { onDemand } from "../../ui/on-demand";
import { Users } from "./users";

const Rules = onDemand(async () => (await import("./limits")).Rules);
const Quotas = onDemand(async () => (await import("./limits")).Quotas);

const PARTS = [
  { name: "users", title: "Users", right: "describe", Part: Users },
  { name: "rules", title: "Rules", right: "describe", Part: Rules },
  { name: "quotas", title: "Quotas", right: "describe_configs", Part: Quotas },
] as const;

export function accessIsOffered(): boolean {
  return PARTS.some(({ right }) => mayCluster(right));
}

export function Access({ part }: { part: string | undefined }) {
  const parts = PARTS.filter(({ right }) => mayCluster(right));
  const chosen = parts.find(({ name }) => name === part) ?? parts[0];
  return (
    <Page title="Access">
      {chosen === undefined && <Notice>You do not have permission to view users, rules or quotas.</Notice>}
      {chosen && (
        <>
          <Tabs
            label="Parts of the access"
            tabs={parts.map(({ name, title }) => ({ href: link("access", name), title, current: name === chosen.name }))}
          />
          {who.value?.method === null && chosen.name !== "quotas" && (
            <Notice>
              Authentication is disabled, so every client has full access. Users and rules apply once the broker runs with{" "}
              <code>--authentication required</code>.
            </Notice>
          )}
          <chosen.Part key={chosen.name} />
        </>
      )}
    </Page>
  );
}
