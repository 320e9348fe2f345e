import type { LucideIcon } from "lucide-react";

import { ActionButton } from "@/components/actions";
import { cn } from "@/lib/cn";

interface RowButtonProps {
  icon: LucideIcon;
  verb: string;
  name: string;
  /** Whether the action changes the bucket, and so needs a quorum. */
  changes?: boolean;
  className?: string;
  onClick: () => void;
}

export function RowButton({ icon: Icon, verb, name, changes = false, className, onClick }: RowButtonProps) {
  return (
    <ActionButton
      scope="data"
      needsQuorum={changes}
      variant="ghost"
      size="icon"
      className={cn("align-middle", className)}
      title={verb}
      aria-label={`${verb} ${name}`}
      onClick={onClick}
    >
      <Icon />
    </ActionButton>
  );
}
