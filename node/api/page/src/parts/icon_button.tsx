// A button that shows only an icon.

import type { LucideIcon } from "lucide-preact";

interface Props {
  icon: LucideIcon;
  label: string;
  onClick: () => void;
  disabled?: boolean;
  /** Set for a button that switches something on and off. */
  pressed?: boolean;
  class?: string;
}

export function IconButton({ icon: Icon, label, onClick, disabled, pressed, class: more = "" }: Props) {
  return (
    <button
      type="button"
      class={`icon-button ${more}`}
      aria-label={label}
      title={label}
      aria-pressed={pressed}
      disabled={disabled}
      onClick={onClick}
    >
      <Icon />
    </button>
  );
}
