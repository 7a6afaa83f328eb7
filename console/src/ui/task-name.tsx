import type { ComponentChildren } from "preact";

/** A name that loses its beginning where there is no room, since the tasks of one module differ only at the end. */
export function TaskName({ children }: { children: ComponentChildren }) {
  return (
    <span class="keeps-end">
      <bdi>{children}</bdi>
    </span>
  );
}
