/** The first matches of a search through several partitions, in one order: by time, as far as records have one. */

import type { Partition, StreamRecord } from "../api/types";
import type { Direction } from "./merge";

export class Ranking {
  /** In order, and at most `lengthMax`, as of the last call of `settle`. */
  records: readonly StreamRecord[] = [];
  #arrived: StreamRecord[] = [];
  readonly #sign: number;
  readonly #origins: Map<number, number>;
  readonly #lengthMax: number;

  constructor(partitions: readonly Partition[], direction: Direction, lengthMax: number) {
    this.#sign = direction === "forward" ? 1 : -1;
    this.#origins = new Map(partitions.map((each) => [each.partition, direction === "forward" ? each.log_start_offset : each.last_stable_offset]));
    this.#lengthMax = lengthMax;
  }

  get isFull(): boolean {
    return this.records.length === this.#lengthMax;
  }

  add(record: StreamRecord): void {
    this.#arrived.push(record);
  }

  /** Puts the added records into their places. */
  settle(): void {
    if (this.#arrived.length === 0) return;
    this.records = [...this.records, ...this.#arrived].sort((one, other) => this.#compare(one, other)).slice(0, this.#lengthMax);
    this.#arrived = [];
  }

  /** Whether there is no room for whatever comes after this record. */
  endsBy(record: StreamRecord): boolean {
    return this.isFull && this.#compare(record, this.records.at(-1)!) >= 0;
  }

  #compare(one: StreamRecord, other: StreamRecord): number {
    const distance = ({ partition, offset }: StreamRecord) => offset - this.#origins.get(partition)!;
    return this.#sign * ((one.timestamp_ms ?? 0) - (other.timestamp_ms ?? 0) || distance(one) - distance(other));
  }
}
