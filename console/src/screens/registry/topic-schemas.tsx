/** The latest schemas of a topic's values and keys, which by convention have the subjects `TOPIC-value` and `TOPIC-key`. */

import { getSubjects, getVersion } from "../../api/registry";
import { useResource } from "../../resource";
import { link } from "../../router";
import { none } from "../../session";
import { Problem, Waiting } from "../../ui/page";
import { SchemaText, typeOf } from "./schema-view";
import { NoSchemas } from "./subjects";

export function TopicSchemas({ topic }: { topic: string }) {
  const names = [`${topic}-value`, `${topic}-key`];
  const { data, error, reload } = useResource(topic, async (signal) => {
    const subjects = await getSubjects(signal, `${topic}-`);
    return Promise.all(names.filter((name) => subjects.includes(name)).map((name) => getVersion(name, "latest", signal)));
  });
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (data.value === null) return <Waiting />;
  if (data.value.length === 0) return <NoSchemas title={none(`subject ${names.join(" or ")}`)} />;
  return (
    <>
      {data.value.map((version) => (
        <section key={version.subject} class="topic-schema">
          <header class="code-head">
            <h2>
              <a href={link("schemas", version.subject)}>{version.subject}</a>
            </h2>
            version {version.version} · {typeOf(version)} · id {version.id}
          </header>
          <SchemaText version={version} />
        </section>
      ))}
    </>
  );
}
