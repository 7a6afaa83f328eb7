/** The offer to search for an exact argument instead of words. It says how many of the matches each filter would leave out. */

import { useState } from "preact/hooks";
import { countJobs, type JobChange } from "../../api/application";
import { getJob } from "../../api/queues";
import type { FoundJob } from "../../api/tasks";
import { count, plural } from "../../logic/format";
import { exactArguments, parameterNames } from "../../logic/tasks";
import { useResource } from "../../resource";
import { Button } from "../../ui/controls";
import { Notice } from "../../ui/page";

/** The broker goes through the jobs once for each offer. */
const OFFERS_MAX = 4;

export interface ExactChoice {
  /** The rows of the search. */
  jobs: readonly FoundJob[];
  /** `argument` is empty if none could be guessed. */
  onChoose: (argument: string) => void;
}

/** `total` is the number of jobs that `change` covers with its words, or null while they are counted. */
export function ExactOffer({ change, total, onChoose, ...props }: ExactChoice & { change: JobChange; total: number | null }) {
  const [jobs] = useState(props.jobs);
  const { states, filter } = change;
  const { data, error } = useResource(states.join(), async (signal) => ({ states, offers: await countOffers(change, jobs, signal) }));
  const offers = data.value?.states === states ? data.value.offers : null;
  const word = filter.search.trim().split(/\s+/)[0]!;
  return (
    <Notice tone="warn">
      <p>
        Words also match parts of values, errors and task names. “{word}” includes a job with “{word}-eu”, even if that job is not among the rows that you have seen.
      </p>
      {total !== null &&
        offers?.map(({ argument, found }) => (
          <p key={argument}>
            <Button onClick={() => onChoose(argument)}>Use Exact: {argument}</Button> {coverageOf(found, total)}
          </p>
        ))}
      {(offers?.length === 0 || error.value !== null) && <Button onClick={() => onChoose("")}>Use Exact…</Button>}
    </Notice>
  );
}

function coverageOf(found: number, total: number): string {
  if (found < total) return `Finds ${count(found)} of the ${plural(total, "job")}, and leaves out ${count(total - found)}.`;
  return `Finds ${found === total && total > 1 ? "all " : ""}${plural(found, "job")}.`;
}

/** The filter that finds the most jobs comes first. */
async function countOffers(change: JobChange, jobs: readonly FoundJob[], signal: AbortSignal) {
  const { group, search } = change.filter;
  const counting = (await guessFilters(group, jobs, search.trim(), signal)).map(async (argument) => {
    const counted = await countJobs({ ...change, filter: { ...change.filter, search: "", argument } }, [], signal);
    return { argument, found: counted.count };
  });
  return (await Promise.all(counting)).sort((one, other) => other.found - one.found);
}

/** A position is replaced by its parameter's name if the job's message has it, since only the name finds both ways to pass an argument. */
async function guessFilters(group: string, jobs: readonly FoundJob[], word: string, signal: AbortSignal): Promise<string[]> {
  const found = jobs.flatMap((job) => exactArguments(job.arguments ?? "", word).map((argument) => ({ job, ...argument })));
  const examples = new Map(found.map((each) => [`${each.job.task} ${each.name}=${each.value}`, each]));

  const filters = new Set<string>();
  for (const { job, name, value } of examples.values()) {
    if (filters.size === OFFERS_MAX) break;
    const isPosition = /^\d+$/.test(name);
    const whole = isPosition ? await getJob({ group, topic: job.topic }, job.id, signal).catch(() => null) : null;
    const parameter = parameterNames(whole?.record?.value)[Number(name)];
    filters.add(`${parameter ?? name}=${value}`);
  }
  return [...filters];
}
