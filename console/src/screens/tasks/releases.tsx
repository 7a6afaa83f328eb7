/** The releases of the last day side by side, so that a bad one stands out. Each narrows the failures to its own. */

import { useSignal } from "@preact/signals";
import { brokerNow } from "../../api/clock";
import type { FailureList, TaskHistory } from "../../api/tasks";
import { ago, compact, count, span, timestamp } from "../../logic/format";
import { go } from "../../router";
import { Button } from "../../ui/controls";
import { Figure } from "../../ui/figure";
import { Grid, type Column } from "../../ui/grid";

const SHOWN_FIRST = 4;

type Release = TaskHistory["releases"][number];

interface Props {
  releases: Release[];
  /** The jobs that are failed now; null if they are unknown. */
  failed: FailureList["releases"] | null;
  chosen: string;
  linkOf: (release: string) => string;
}

export function Releases({ releases, failed, chosen, linkOf }: Props) {
  const showsAll = useSignal(false);
  const worst = failed?.find(({ release }) => release !== null)?.release;
  const rows = releases.filter(({ release }, index) => showsAll.value || index < SHOWN_FIRST || release === worst || release === chosen);

  const attempts = (row: Release) => row.done + row.retried + row.failed;
  const errorShare = (row: Release) => (row.retried + row.failed) / (attempts(row) || 1);
  const failedNow = (row: Release) => failed?.find(({ release }) => release === row.release)?.count ?? 0;
  const name = ({ release }: Release) => (
    <a class="name" href={linkOf(release)} title={release} tabIndex={-1}>
      {release}
    </a>
  );
  const errors = (row: Release) => (
    <span class="error-share">
      <i style={{ width: `${100 * errorShare(row)}%` }} />
      <Figure value={100 * errorShare(row)} show={(value) => `${compact(value)}%`} />
    </span>
  );
  const columns: Column<Release>[] = [
    { title: "Release", name: "name", cell: name },
    { title: "First seen", name: "since", cell: ({ first_ms }) => <time title={timestamp(first_ms)}>{ago(first_ms, brokerNow())}</time> },
    { title: "Attempts", name: "attempts", end: true, cell: (row) => <Figure value={attempts(row)} show={count} /> },
    { title: "Duration", name: "duration", end: true, cell: ({ mean_ms }) => (mean_ms === null ? "–" : span(mean_ms)) },
    { title: "Error rate", name: "errors", end: true, cell: errors },
    { title: "Failed jobs", name: "failed", end: true, cell: (row) => (failed === null ? "–" : <Figure value={failedNow(row)} show={count} />) },
  ];
  return (
    <section class="task-section">
      <Grid name="releases" label="Releases" columns={columns} rows={rows} keyOf={(row) => row.release} onOpen={(row) => go(linkOf(row.release))} narrowRowHeight={44} selected={chosen || null} />
      {rows.length < releases.length && (
        <Button look="quiet" onClick={() => (showsAll.value = true)}>
          Show all {releases.length} releases
        </Button>
      )}
    </section>
  );
}
