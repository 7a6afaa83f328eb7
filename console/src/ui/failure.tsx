import { useEffect, useRef } from "preact/hooks";

/** Why the action of a dialog has failed. It comes last, so a long dialog is scrolled to it. */
export function Failure({ text }: { text: string }) {
  const element = useRef<HTMLParagraphElement>(null);
  useEffect(() => void element.current?.scrollIntoView({ block: "nearest" }), [text]);
  return (
    <p ref={element} class="notice notice-bad" role="alert">
      {text}
    </p>
  );
}
