/** The state of a job, or the outcome of an attempt. */

import type { ShownState } from "../../logic/jobs";
import { Badge, type Tone } from "../../ui/page";

const TONES: Partial<Record<ShownState, Tone>> = {
  delayed: "warn",
  waiting: "warn",
  running: "accent",
  finished: "good",
  done: "good",
  retried: "warn",
  failed: "bad",
  expired: "warn",
};

export function StateBadge({ state }: { state: ShownState }) {
  return <Badge tone={TONES[state] ?? "plain"}>{state}</Badge>;
}
