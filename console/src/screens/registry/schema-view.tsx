/** The text of a schema, or what has changed in it since another version. */

import { useSignal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import type { SchemaVersion } from "../../api/registry";
import { plural } from "../../logic/format";
import { coloured, compare, EDITS_MAX, folded, linesOf, type Row } from "../../logic/schema-text";
import { Button } from "../../ui/controls";
import { Notice } from "../../ui/page";

/** So many lines are drawn at first, and so many more on each request. */
const LINES_STEP = 500;
const TYPES: Record<string, string> = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };

export function typeOf({ schemaType = "AVRO" }: SchemaVersion): string {
  return TYPES[schemaType] ?? schemaType;
}

export function SchemaText({ version }: { version: SchemaVersion }) {
  const rows = useMemo(() => linesOf(version.schema).map((text, index): Row => ({ kind: "same", text, before: null, after: index + 1 })), [version.schema]);
  return <Code rows={rows} />;
}

/** References are compared too, since a new version may differ in nothing else. */
function comparedLines({ schema, references = [] }: SchemaVersion): string[] {
  return [...linesOf(schema), ...references.map(({ name, subject, version }) => `// ${name} refers to version ${version} of ${subject}`)];
}

export function SchemaChanges({ before, after }: { before: SchemaVersion; after: SchemaVersion }) {
  const rows = useMemo(() => compare(comparedLines(before), comparedLines(after)), [before, after]);
  const near = useMemo(() => folded(rows), [rows]);
  const isWhole = useSignal(false);
  const [added, removed] = ["added", "removed"].map((kind) => rows.filter((row) => row.kind === kind).length) as [number, number];
  if (added + removed === 0) return <Notice>Versions {before.version} and {after.version} have the same text and references.</Notice>;
  return (
    <>
      <p class="code-head">
        From version {before.version} to {after.version}:{" "}
        {added + removed > EDITS_MAX ? "too many changes to compare, so both are shown in full" : `${plural(added, "line")} added, ${plural(removed, "line")} removed`}
      </p>
      <Code rows={isWhole.value ? rows : near} isComparison onUnfold={() => (isWhole.value = true)} />
    </>
  );
}

interface CodeProps {
  /** A number stands for so many unchanged lines. */
  rows: (Row | number)[];
  isComparison?: boolean;
  onUnfold?: () => void;
}

const ELEMENTS = { same: "span", added: "ins", removed: "del" } as const;

function Code({ rows, isComparison = false, onUnfold }: CodeProps) {
  const length = useSignal(LINES_STEP);
  const lines = useMemo(
    () =>
      rows.slice(0, length.value).map((row, index) => {
        if (typeof row === "number") {
          return (
            <button key={index} type="button" class="code-gap" onClick={onUnfold}>
              {plural(row, "unchanged line")}
            </button>
          );
        }
        const Line = ELEMENTS[row.kind];
        return (
          <Line key={index} class="code-line" data-before={row.before} data-after={row.after}>
            <code style={{ "--indent": `${row.text.length - row.text.trimStart().length}` }}>
              {coloured(row.text).map(([kind, text]) => (kind === "text" ? text : <span class={`json-${kind}`}>{text}</span>))}
            </code>
          </Line>
        );
      }),
    [rows, length.value],
  );
  return (
    <div class={`code${isComparison ? " code-changes" : ""}`}>
      {lines}
      {rows.length > length.value && (
        <Button look="quiet" onClick={() => (length.value += LINES_STEP)}>
          Show more ({plural(rows.length - length.value, "line")} left)
        </Button>
      )}
    </div>
  );
}
