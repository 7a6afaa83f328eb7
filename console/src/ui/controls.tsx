/** Buttons, fields and choices. */

import type { ComponentChildren, InputHTMLAttributes } from "preact";
import { useId } from "preact/hooks";
import { Icon, type IconName } from "./icon";

interface ButtonProps {
  children?: ComponentChildren;
  icon?: IconName;
  /** Names a button that shows an icon only. */
  label?: string;
  look?: "plain" | "primary" | "danger" | "quiet";
  type?: "button" | "submit";
  disabled?: boolean | undefined;
  pressed?: boolean;
  onClick?: (event: MouseEvent) => void;
}

export function Button({ children, icon, label, look = "plain", type = "button", pressed, onClick, ...rest }: ButtonProps) {
  const click = (event: MouseEvent) => {
    if (type === "button") event.preventDefault(); // the click may turn this very element into a submit button
    onClick?.(event);
  };
  return (
    <button
      class={`button button-${look}${children ? "" : " button-icon"}`}
      type={type}
      aria-label={label}
      title={label}
      aria-pressed={pressed}
      onClick={click}
      {...rest}
    >
      {icon && <Icon name={icon} />}
      {children}
    </button>
  );
}

interface FieldProps {
  label: string;
  hint?: ComponentChildren;
  error?: string | null | undefined;
  children: (attributes: { id: string; "aria-describedby"?: string; "aria-invalid"?: boolean }) => ComponentChildren;
}

/** A label, a control, and under it what is wrong with its content or, as long as nothing is, a hint. */
export function Field({ label, hint, error, children }: FieldProps) {
  const id = useId();
  const note = error ?? hint;
  return (
    <div class={`field${error ? " field-wrong" : ""}`}>
      <label for={id}>{label}</label>
      {children({ id, ...(note ? { "aria-describedby": `${id}-note` } : {}), ...(error ? { "aria-invalid": true } : {}) })}
      {note && (
        <p class="field-note" id={`${id}-note`}>
          {note}
        </p>
      )}
    </div>
  );
}

interface TextProps {
  label: string;
  hint?: string;
  error?: string | null;
  value: string;
  onInput: (value: string) => void;
  /** Gets the focus when its dialog opens. */
  isFirst?: boolean;
  /** Further attributes of the input. */
  attributes?: InputHTMLAttributes<HTMLInputElement>;
}

/** A field for a line of text, such as a name, which is taken as it is typed. */
export function TextField({ label, hint, error, value, onInput, isFirst, attributes }: TextProps) {
  return (
    <Field label={label} hint={hint} error={error}>
      {(described) => (
        <input
          {...described}
          class="input"
          data-first={isFirst || undefined}
          autocomplete="off"
          autocapitalize="none"
          spellcheck={false}
          value={value}
          onInput={(event) => onInput(event.currentTarget.value)}
          {...attributes}
        />
      )}
    </Field>
  );
}

interface SearchProps {
  label: string;
  /** What may be typed, where that is more than a text. */
  hint?: string;
  value: string;
  onInput: (value: string) => void;
  onEnter?: () => void;
}

/** A search box; the key `/` goes to it from anywhere. */
export function SearchBox({ label, hint = label, value, onInput, onEnter }: SearchProps) {
  return (
    <div class="search">
      <Icon name="search" />
      <input
        type="search"
        data-search
        aria-label={label}
        placeholder={hint}
        value={value}
        spellcheck={false}
        autocomplete="off"
        onInput={(event) => onInput(event.currentTarget.value)}
        onKeyDown={(event) => {
          if (event.key === "Escape" && value !== "") {
            event.preventDefault();
            onInput("");
          }
          if (event.key === "Enter" && onEnter) {
            event.preventDefault();
            onEnter();
          }
          if (event.key === "ArrowDown") {
            event.preventDefault();
            document.querySelector<HTMLElement>("[role=grid]")?.focus();
          }
        }}
      />
      <kbd aria-hidden="true">/</kbd>
    </div>
  );
}

interface ChoiceProps<T extends string> {
  label: string;
  options: readonly (readonly [T, ComponentChildren])[];
  value: T;
  onChange: (value: T) => void;
}

/** One of a few, all in sight. */
export function Segmented<T extends string>({ label, options, value, onChange }: ChoiceProps<T>) {
  const name = useId();
  return (
    <fieldset class="segmented">
      <legend class="unseen">{label}</legend>
      {options.map(([option, title]) => (
        <label key={option}>
          <input type="radio" name={name} checked={option === value} onChange={() => onChange(option)} />
          <span>{title}</span>
        </label>
      ))}
    </fieldset>
  );
}

/** One of many. */
export function Select<T extends string>({ label, options, value, onChange, id }: ChoiceProps<T> & { id?: string }) {
  return (
    <select
      class="select"
      id={id}
      aria-label={id ? undefined : label}
      value={value}
      onChange={(event) => onChange(event.currentTarget.value as T)}
    >
      {options.map(([option, title]) => (
        <option key={option} value={option}>
          {title}
        </option>
      ))}
    </select>
  );
}
