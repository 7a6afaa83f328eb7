/** All subjects of the schema registry. Their latest versions are fetched only for the rows in sight. */

import { useComputed, useSignal } from "@preact/signals";
import { words, brokerUrl } from "../../api/client";
import { getDefaultLevel, getSubjects, getVersion } from "../../api/registry";
import { count, plural } from "../../logic/format";
import { useResource } from "../../resource";
import { go, link } from "../../router";
import { none } from "../../session";
import { Button, SearchBox } from "../../ui/controls";
import { CommandLine } from "../../ui/copy";
import { Grid, type Column } from "../../ui/grid";
import { Empty, Page, Problem, Waiting } from "../../ui/page";
import { typeOf } from "./schema-view";

/** A row that scrolls out of sight within this time costs no request. */
const IN_SIGHT_MS = 150;

export function Subjects() {
  const { data, error, reload } = useResource("subjects", (signal) => getSubjects(signal));
  const level = useResource("level", getDefaultLevel).data.value;
  const refreshes = useSignal(0);
  const search = useSignal("");
  const lowered = useComputed(() => data.value?.map((name) => name.toLowerCase()) ?? []);
  const found = useComputed(() => {
    const [wanted, names] = [search.value.trim().toLowerCase(), lowered.value];
    return data.value?.filter((_, index) => names[index]!.includes(wanted)) ?? [];
  }).value;
  const total = data.value?.length;
  const columns: Column<string>[] = [
    {
      title: "Subject",
      name: "name",
      cell: (name) => (
        <a class="name" href={link("schemas", name)} tabIndex={-1}>
          {name}
        </a>
      ),
    },
    { title: "Latest version", name: "latest", cell: (name) => <Latest key={refreshes.value} subject={name} /> },
  ];
  return (
    <Page
      title="Schemas"
      facts={
        <>
          {!!total && <span>{found.length < total ? `${count(found.length)} found` : plural(total, "subject")}</span>}
          {level && <span>default compatibility {level}</span>}
        </>
      }
      actions={<Button icon="refresh" label="Refresh" onClick={() => ((refreshes.value += 1), reload())} />}
    >
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {total === undefined && error.value === null && <Waiting />}
      {!!total && (
        <div class="toolbar">
          <SearchBox label="Search subjects" value={search.value} onInput={(value) => (search.value = value)} />
        </div>
      )}
      {found.length > 0 && (
        <Grid name="subjects" label="Subjects" columns={columns} rows={found} keyOf={(name) => name} onOpen={(name) => go(link("schemas", name))} />
      )}
      {!!total && found.length === 0 && (
        <Empty icon="search" title="No matching subjects.">
          <p class="mono">{search}</p>
        </Empty>
      )}
      {total === 0 && <NoSchemas title={none("schemas")} />}
    </Page>
  );
}

function Latest({ subject }: { subject: string }) {
  const { data, error } = useResource(subject, async (signal) => {
    await new Promise((resolve) => setTimeout(resolve, IN_SIGHT_MS));
    return getVersion(subject, "latest", signal);
  });
  const latest = data.value;
  if (latest === null) return error.value === null ? null : <span class="quiet" title={words(error.value)}>not available</span>;
  return (
    <span class="latest">
      <span>version {latest.version}</span> <span class="quiet">{typeOf(latest)}</span> <span class="quiet">id {latest.id}</span>
    </span>
  );
}

export function NoSchemas({ title }: { title: string }) {
  return (
    <Empty icon="schemas" title={title}>
      <p>This broker is also a schema registry for Avro, Protobuf and JSON Schema. Serializers register their schemas here with this setting:</p>
      <CommandLine command={`schema.registry.url=${brokerUrl()}`} />
    </Empty>
  );
}
