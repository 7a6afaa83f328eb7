/** One subject: a version of its schema, or the changes between two, with its compatibility level and references. */

import { getTopic } from "../../api/broker";
import { isMissing } from "../../api/client";
import { getVersion, getVersions } from "../../api/registry";
import { plural } from "../../logic/format";
import { useResource } from "../../resource";
import { go, link } from "../../router";
import { Segmented, Select } from "../../ui/controls";
import { CopyButton } from "../../ui/copy";
import { Empty, Page, Problem, Waiting } from "../../ui/page";
import { SchemaChanges, SchemaText } from "./schema-view";
import { VersionFacts } from "./version-facts";

const REFRESH_MS = 5000;

interface SubjectProps {
  name: string;
  /** The latest one if the address names none. */
  version: string | undefined;
  /** With `since`, the page shows the changes since that version. */
  query: URLSearchParams;
}

export function SubjectScreen({ name, version, query }: SubjectProps) {
  const { data, error, reload } = useResource(name, (signal) => getVersions(name, signal), REFRESH_MS);
  const missing = isMissing(error.value);
  const versions = missing ? null : data.value;
  const since = query.get("since");
  const unknown = [version, since].find((each) => typeof each === "string" && !versions?.includes(Number(each)));
  return (
    <Page
      title={name}
      above={{ title: "Schemas", href: link("schemas") }}
      facts={
        versions && (
          <>
            <span>{plural(versions.length, "version")}</span>
            <TopicLink subject={name} />
          </>
        )
      }
    >
      {missing && (
        <Empty icon="schemas" title="There is no such subject.">
          <p>It may have been deleted, or no schema has been registered under this name yet.</p>
        </Empty>
      )}
      {error.value !== null && !missing && <Problem error={error.value} onRetry={reload} />}
      {!versions && error.value === null && <Waiting />}
      {versions && unknown !== undefined && (
        <Empty icon="schemas" title={`There is no version ${unknown}.`}>
          <p>
            It may have been deleted. See the <a href={link("schemas", name)}>latest version</a>.
          </p>
        </Empty>
      )}
      {versions && unknown === undefined && (
        <Version subject={name} versions={versions} version={Number(version ?? versions.at(-1))} since={since === null ? null : Number(since)} />
      )}
    </Page>
  );
}

/** By convention, the subjects `orders-key` and `orders-value` describe the topic `orders`. */
function TopicLink({ subject }: { subject: string }) {
  const name = /^([\w.-]+)-(?:key|value)$/.exec(subject)?.[1];
  const topic = useResource(subject, async (signal) => (name ? getTopic(name, signal) : null)).data.value;
  return topic && <a href={link("topics", topic.name)}>topic {topic.name}</a>;
}

interface VersionProps {
  subject: string;
  versions: number[];
  version: number;
  since: number | null;
}

function Version({ subject, versions, version, since }: VersionProps) {
  const { data, error, reload } = useResource(`${version} ${since}`, (signal) =>
    Promise.all([getVersion(subject, version, signal), since === null ? null : getVersion(subject, since, signal)]),
  );
  const [shown, other] = data.value ?? [];
  const show = (version: number, since: number | null) => go(link("schemas", subject, String(version)) + (since === null ? "" : `?since=${since}`));
  /** The version before it, or for the first one the version after it. */
  const neighbour = (of: number) => versions[versions.indexOf(of) - 1] ?? versions[1]!;
  const options = (numbers: number[]) =>
    numbers.toReversed().map((each) => [String(each), `Version ${each}${each === versions.at(-1) ? " (latest)" : ""}`] as const);
  return (
    <>
      <div class="toolbar">
        <Select
          label="Version"
          options={options(versions)}
          value={String(version)}
          onChange={(chosen) => show(Number(chosen), since === null ? null : neighbour(Number(chosen)))}
        />
        {versions.length > 1 && (
          <Segmented
            label="Show"
            options={[
              ["schema", "Schema"],
              ["changes", "Changes"],
            ]}
            value={since === null ? "schema" : "changes"}
            onChange={(look) => show(version, look === "changes" ? neighbour(version) : null)}
          />
        )}
        {since !== null && (
          <label class="check">
            compared with
            <Select
              label="Compared with"
              options={options(versions.filter((each) => each !== version))}
              value={String(since)}
              onChange={(chosen) => show(version, Number(chosen))}
            />
          </label>
        )}
        {shown && <CopyButton text={() => shown.schema} what="Schema" />}
      </div>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {!shown && error.value === null && <Waiting />}
      {shown && error.value === null && (
        <div class="version" key={`${shown.version} ${other?.version}`}>
          <div>
            {!other ? <SchemaText version={shown} /> : other.version < shown.version ? <SchemaChanges before={other} after={shown} /> : <SchemaChanges before={shown} after={other} />}
          </div>
          <VersionFacts version={shown} />
        </div>
      )}
    </>
  );
}
