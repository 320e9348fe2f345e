/** Controls for changes: they are disabled, with the reason, while a change cannot succeed. */

import type { ReactNode, SubmitEvent } from "react";
import { toast } from "sonner";

import type { ApiError } from "@/api/errors";
import { useAction } from "@/api/hooks";
import { Command } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Button, type ButtonProps } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Tooltip } from "@/components/ui/tooltip";
import { useConnection } from "@/live/connection";
import { useLive } from "@/live/topics";
import { useScope } from "@/session/session";

type Scope = Parameters<typeof useScope>[0];

/** Return why an action with this scope is impossible now, or undefined if it is possible. */
export function useBlocked(scope: Scope, needsQuorum = true): string | undefined {
  const allowed = useScope(scope);
  const isLost = useConnection((connection) => connection.phase === "lost");
  const hasQuorum = useLive("status").data?.quorum.has_quorum ?? true;
  if (!allowed) return `This sign-in lacks the ${scope} scope.`;
  if (isLost) return "No node is connected.";
  return needsQuorum && !hasQuorum ? "Changes need a quorum, and the mesh has none." : undefined;
}

interface ActionButtonProps extends ButtonProps {
  scope: Scope;
  needsQuorum?: boolean;
  /** Blocks the button for a reason of the screen's own. */
  blockedBy?: string;
}

/** A button that starts a change. While it is blocked it keeps the focus, so that its tooltip can be read. */
export function ActionButton({ scope, needsQuorum, blockedBy, onClick, ...props }: ActionButtonProps) {
  const blocked = useBlocked(scope, needsQuorum) ?? blockedBy;
  return (
    <Tooltip text={blocked}>
      <Button
        aria-disabled={blocked ? true : undefined}
        onClick={(event) => {
          if (!blocked) return onClick?.(event);
          event.preventDefault();
          toast(blocked, { id: "blocked" }); // touch screens have no tooltips
        }}
        {...props}
      />
    </Tooltip>
  );
}

interface ActionDialogProps {
  title: ReactNode;
  description: ReactNode;
  /** The CLI command that does the same, if there is one. */
  command?: string;
  submitLabel: string;
  destructive?: boolean;
  /** False while the form is incomplete. */
  canSubmit?: boolean;
  /** Performs the change. A string result is shown as a confirmation; an error stays in the dialog. */
  perform: () => Promise<string | void>;
  /** Says whether a form field shows this error, so that the dialog does not repeat it. */
  isShownElsewhere?: (error: ApiError) => boolean;
  onClose: () => void;
  /** Form fields. */
  children?: ReactNode;
}

/** A dialog that asks for a confirmation or a few values, performs one change, and closes when that succeeds. */
export function ActionDialog(props: ActionDialogProps) {
  const { onClose, canSubmit = true } = props;
  const action = useAction(async () => {
    const confirmation = await props.perform();
    if (confirmation) toast.success(confirmation);
    onClose();
  });
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (canSubmit) void action.run();
  };
  return (
    // The dialog stays open during the change, because a failure would otherwise have no place to appear.
    <Dialog title={props.title} description={props.description} onClose={() => action.busy || onClose()}>
      <form onSubmit={submit} className="flex flex-col gap-4">
        {props.children}
        {action.error && !props.isShownElsewhere?.(action.error) && <ProblemAlert error={action.error} />}
        <div className="flex flex-col-reverse gap-4">
          <DialogFooter>
            <Button variant="outline" disabled={action.busy} onClick={onClose}>
              Cancel
            </Button>
            <Button
              type="submit"
              variant={props.destructive ? "destructive" : "default"}
              busy={action.busy}
              disabled={!canSubmit}
            >
              {props.submitLabel}
            </Button>
          </DialogFooter>
          {props.command && <Command text={props.command} />}
        </div>
      </form>
    </Dialog>
  );
}
