/** The broker's time. Waits are measured with it, because the browser's clock may be wrong. */

/** The `Date` header has whole seconds and is cached, so a smaller difference says nothing. */
const TOLERANCE_MS = 3000;

let skew_ms = 0;

export const brokerNow = () => Date.now() + skew_ms;

/** Compare the clocks when a response arrives. `sent_ms` is when its request was sent, by the browser's clock. */
export function compareClocks(response: Response, sent_ms: number): void {
  const date_ms = Date.parse(response.headers.get("Date") ?? "");
  if (Number.isNaN(date_ms)) return;
  const agree = date_ms > sent_ms - TOLERANCE_MS && date_ms < Date.now() + TOLERANCE_MS;
  skew_ms = agree ? 0 : date_ms - Date.now();
}
