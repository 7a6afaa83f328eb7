/** One message with all that is in it. */

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { getNewest, valuePath } from "../../api/broker";
import { brokerUrl, words } from "../../api/client";
import type { Header, Message, Payload, StreamRecord, Topic } from "../../api/types";
import { decodedOf, problemOf } from "../../logic/decoded";
import { ago, bytes, count, timestamp } from "../../logic/format";
import { isStructure } from "../../logic/json";
import { payloadBytes, payloadPreview } from "../../logic/payload";
import { Button, Segmented } from "../../ui/controls";
import { CopyButton } from "../../ui/copy";
import { Icon } from "../../ui/icon";
import { Facts } from "../../ui/page";
import { save } from "../../ui/save";
import { warn } from "../../ui/toast";
import { PayloadView, type Look } from "./payload-view";
import type { Draft } from "./produce";

interface MessageProps {
  topic: Topic;
  record: StreamRecord;
  search: string;
  onDraft: (draft: Draft) => void;
  /** List all messages with a key. */
  onHistory: (key: string) => void;
  /** Show another message in its place. */
  onOpen: (record: StreamRecord) => void;
}

export function Message({ topic, record, search, onDraft, onHistory, onOpen }: MessageProps) {
  const { key } = record;
  return (
    <div class="message">
      <Facts facts={factsOf(record)} />
      {key !== null && (
        <Part record={record} name="key" search={search}>
          {() =>
            typeof key === "string" && (
              <>
                {key !== "" && (
                  <Button look="quiet" onClick={() => onHistory(key)}>
                    History
                  </Button>
                )}
                <Button look="quiet" onClick={() => openNewest(topic, key, onOpen)}>
                  Newest with this key
                </Button>
              </>
            )
          }
        </Part>
      )}
      <Part record={record} name="value" search={search}>
        {(isJson) => (
          <a
            class="button button-quiet button-icon"
            href={brokerUrl() + valuePath(topic.name, record)}
            download={`${topic.name}-${record.partition}-${record.offset}${isJson ? ".json" : ""}`}
            aria-label="Download value"
            title="Download value"
          >
            <Icon name="download" />
          </a>
        )}
      </Part>
      {record.headers.length > 0 && <Headers headers={record.headers} search={search} />}
      <footer class="message-foot">
        <CopyButton text={() => JSON.stringify(record, null, 2)} what="Message" title="Copy as JSON" label="Copy as JSON" />
        {!topic.internal && topic.operations.includes("write") && (
          <Button icon="send" look="quiet" onClick={() => onDraft({ record })}>
            Produce again…
          </Button>
        )}
      </footer>
    </div>
  );
}

/** Only the key, the value and the headers. The download comes from the page, since a failed job outlives its message in the topic. */
export function Contents({ record, fileName }: { record: Message; fileName: string }) {
  const download = (isJson: boolean) => save(`${fileName}${isJson ? ".json" : ""}`, [payloadBytes(record.value).slice()], "application/octet-stream");
  return (
    <>
      {record.key !== null && <Part record={record} name="key" search="" />}
      <Part record={record} name="value" search="">
        {(isJson) => record.value !== null && <Button icon="download" look="quiet" label="Download value" onClick={() => download(isJson)} />}
      </Part>
      {record.headers.length > 0 && <Headers headers={record.headers} search="" />}
    </>
  );
}

interface PartProps {
  record: Message;
  name: "key" | "value";
  search: string;
  /** Further things to do with it, which may be stored as JSON. */
  children?: (isJson: boolean) => ComponentChildren;
}

/** The key or the value: decoded where it can be, and as it is stored. */
function Part({ record, name, search, children }: PartProps) {
  const decoded = decodedOf(record, name);
  const stored = record[name];
  const shown = decoded?.text ?? stored;
  const isJson = useMemo(() => typeof shown === "string" && isStructure(shown), [shown]);
  const looks = looksOf(name, shown, isJson, decoded !== null);
  const look = useSignal<Look>(looks[0]![0]);
  const payload = look.value === "hex" ? stored : shown;
  return (
    <section>
      <header class="part-head">
        <h3>{name === "key" ? "Key" : "Value"}</h3>
        {looks.length > 1 && (
          <Segmented label={`Show the ${name} as`} options={looks} value={look.value} onChange={(value) => (look.value = value)} />
        )}
        <CopyButton text={() => asText(payload)} what={name === "key" ? "Key" : "Value"} />
        {children?.(isJson && decoded === null)}
      </header>
      <PayloadView payload={payload} look={look.value} search={search} />
      {decoded && <p class="field-note">{decoded.origin}</p>}
      {problemOf(record, name) && <p class="field-note">Shown as it is stored: {problemOf(record, name)}</p>}
    </section>
  );
}

/** The first one is what people want to see. */
function looksOf(name: "key" | "value", shown: Payload, isJson: boolean, isDecoded: boolean): [Look, string][] {
  const hex: [Look, string] = ["hex", isDecoded ? "Stored bytes" : "Hex"];
  if (isDecoded) return [[isJson ? "json" : "text", "Decoded"], hex];
  if (shown === null) return [["text", "Text"]];
  if (typeof shown !== "string") return [hex];
  if (name === "key") return [["text", "Text"]];
  return [...(isJson ? [["json", "JSON"] as [Look, string]] : []), ["text", "Text"], hex];
}

async function openNewest(topic: Topic, key: string, onOpen: MessageProps["onOpen"]): Promise<void> {
  try {
    onOpen(await getNewest(topic.name, key));
  } catch (error) {
    warn(words(error));
  }
}

function factsOf(record: StreamRecord): [string, string][] {
  const size: [string, string] = ["Size", bytes(record.size_bytes)];
  if (record.timestamp_ms === null) return [size];
  return [["Time", `${timestamp(record.timestamp_ms)} (${ago(record.timestamp_ms, Date.now())})`], size];
}

function Headers({ headers, search }: { headers: Header[]; search: string }) {
  return (
    <section>
      <header class="part-head">
        <h3>Headers</h3>
        <span class="quiet">{headers.length}</span>
      </header>
      <dl class="headers">
        {headers.map((header, index) => (
          <div key={index}>
            <dt>{header.name}</dt>
            <dd>
              {typeof header.value === "string" && header.value !== "" ? (
                <PayloadText text={header.value} />
              ) : (
                <PayloadView payload={header.value} look="hex" search={search} />
              )}
            </dd>
          </div>
        ))}
      </dl>
    </section>
  );
}

/** A longer header, such as the list of a job's parents, is cut short until it is asked for. */
const HEADER_LENGTH_MAX = 2000;
const HEADER_START_LENGTH = 110;

function PayloadText({ text }: { text: string }) {
  const isWanted = useSignal(false);
  if (isWanted.value || text.length <= HEADER_LENGTH_MAX) return <span class="mono">{text}</span>;
  return (
    <>
      <span class="mono">{text.slice(0, HEADER_START_LENGTH)}…</span>{" "}
      <Button look="quiet" onClick={() => (isWanted.value = true)}>
        Show all {count(text.length)} characters
      </Button>
    </>
  );
}

/** What goes on the clipboard: the text, or hex where it is none. */
function asText(payload: StreamRecord["value"]): string {
  return typeof payload === "string" ? payload : payloadPreview(payload, payloadBytes(payload).length * 2);
}
