/** The state of a job or a tree, or the outcome of an attempt. */

import type { JobState } from "../../api/types";
import { Badge, type Tone } from "../../ui/page";

type State = JobState | "cancelling";

const TONES: Partial<Record<State, Tone>> = {
  delayed: "warn",
  waiting: "warn",
  running: "accent",
  done: "good",
  retried: "warn",
  failed: "bad",
  expired: "warn",
};

export function StateBadge({ state }: { state: State }) {
  return <Badge tone={TONES[state] ?? "plain"}>{state}</Badge>;
}
