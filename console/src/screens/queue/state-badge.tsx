/** The state of a job, or the outcome of an attempt. */

import type { JobState } from "../../api/types";
import { Badge, type Tone } from "../../ui/page";

const TONES: Partial<Record<JobState, Tone>> = {
  delayed: "warn",
  waiting: "warn",
  running: "accent",
  done: "good",
  retried: "warn",
  failed: "bad",
  expired: "warn",
};

export function StateBadge({ state }: { state: JobState }) {
  return <Badge tone={TONES[state] ?? "plain"}>{state}</Badge>;
}
