/** What there is to know about a version besides its text: ids, the compatibility level, and references in both directions. */

import { words } from "../../api/client";
import { getCompatibility, getReferrers, getVersionsOfSchema, type SchemaVersion, type SubjectVersion } from "../../api/registry";
import { count } from "../../logic/format";
import { useResource } from "../../resource";
import { link } from "../../router";
import { Badge, Facts, Waiting } from "../../ui/page";
import { Panel } from "../../ui/panel";
import { typeOf } from "./schema-view";

/** Each of them takes a request. */
const REFERRERS_SHOWN = 20;

export function VersionFacts({ version }: { version: SchemaVersion }) {
  const references = version.references ?? [];
  return (
    <div class="version-facts">
      <Panel title={`Version ${version.version}`}>
        <Facts facts={[["Type", typeOf(version)], ["Schema id", version.id]]} />
        {version.guid && <Facts facts={[["GUID", <span class="mono">{version.guid}</span>]]} />}
      </Panel>
      <Level subject={version.subject} />
      {references.length > 0 && (
        <Panel title="References">
          <ul>
            {references.map((reference) => (
              <li key={reference.name}>
                <p class="mono">{reference.name}</p>
                <VersionLink {...reference} />
              </li>
            ))}
          </ul>
        </Panel>
      )}
      <Referrers version={version} />
    </div>
  );
}

function VersionLink({ subject, version }: SubjectVersion) {
  return (
    <a href={link("schemas", subject, String(version))}>
      {subject}, version {version}
    </a>
  );
}

function meaningOf(level: string): string {
  const others = level.endsWith("_TRANSITIVE") ? "every earlier version" : "the version before it";
  if (level.startsWith("BACKWARD")) return `A new version must be able to read what was written with ${others}.`;
  if (level.startsWith("FORWARD")) return `What is written with a new version must be readable with ${others}.`;
  if (level.startsWith("FULL")) return `A new version and ${others} must be able to read each other's messages.`;
  return "New versions are not checked.";
}

function Level({ subject }: { subject: string }) {
  const { data, error } = useResource(subject, (signal) => getCompatibility(subject, signal));
  const found = data.value;
  return (
    <Panel title="Compatibility">
      {error.value !== null && <p class="quiet">{words(error.value)}</p>}
      {!found && error.value === null && <Waiting />}
      {found && (
        <>
          <p>
            <Badge tone={found.level === "NONE" ? "warn" : "accent"}>{found.level}</Badge> <span class="quiet">{found.isDefault ? "same as the default" : "differs from the default"}</span>
          </p>
          <p class="quiet">{meaningOf(found.level)}</p>
        </>
      )}
    </Panel>
  );
}

function Referrers({ version }: { version: SchemaVersion }) {
  const { data, error } = useResource(`${version.subject} ${version.version}`, async (signal) => {
    const ids = await getReferrers(version, signal);
    // The user may not be allowed to see some of them.
    const lists = await Promise.all(ids.slice(0, REFERRERS_SHOWN).map((id) => getVersionsOfSchema(id, signal).catch(() => [])));
    const versions = lists.flat();
    const more = ids.length - lists.filter((list) => list.length > 0).length + Math.max(0, versions.length - REFERRERS_SHOWN);
    return { versions: versions.slice(0, REFERRERS_SHOWN), more };
  });
  const { versions = [], more = 0 } = data.value ?? {};
  if (versions.length + more === 0 && error.value === null) return null;
  return (
    <Panel title="Referenced by">
      {error.value !== null && <p class="quiet">{words(error.value)}</p>}
      <ul>
        {versions.map((each) => (
          <li key={`${each.subject} ${each.version}`}>
            <VersionLink {...each} />
          </li>
        ))}
      </ul>
      {more > 0 && <p class="quiet">{count(more)} not shown</p>}
    </Panel>
  );
}
