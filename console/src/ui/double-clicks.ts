/**
 * Makes a double click count as one click, and a held Enter key as one press, all over the page.
 *
 * The first click may have changed a button, opened a dialog or moved a row, so the second would hit something that nobody has chosen.
 */

/** Buttons in here only turn pages, which people do quickly. */
const REPEATABLE = ".pager";

export function ignoreRepeatedInput(): void {
  const ignore = (event: Event) => {
    event.preventDefault();
    event.stopPropagation();
  };
  const onClick = (event: MouseEvent) => {
    if (event.detail > 1 && !(event.target as Element).closest(REPEATABLE)) ignore(event);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const addsLine = event.target instanceof HTMLTextAreaElement && !event.ctrlKey && !event.metaKey;
    if (event.repeat && event.key === "Enter" && !addsLine) ignore(event);
  };
  addEventListener("click", onClick, { capture: true });
  addEventListener("keydown", onKeyDown, { capture: true });
}
