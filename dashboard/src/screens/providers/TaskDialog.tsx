import { type ReactNode, type SubmitEvent, useEffect, useRef, useState } from "react";
import { toast } from "sonner";

import { asApiError } from "@/api/errors";
import { useAction } from "@/api/hooks";
import { Command } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { useProvider, useVault } from "@/screens/providers/data";
import { PassphraseFields, UnlockNotice, usePassphrase } from "@/screens/providers/PassphraseFields";
import { TaskProgress } from "@/screens/providers/TaskProgress";
import { checkOrUndo, endTask, startTask, taskCommand } from "@/screens/providers/tasks";
import { TokenFields, useNewToken } from "@/screens/providers/TokenFields";
import { useTask } from "@/screens/providers/useTask";
import { storeToken, unlockNode } from "@/vault/client";
import type { ProviderTask, TaskRequest } from "@sdk/schema";

/** With less time left, the vault could lock before the task has started. */
const UNLOCKED_S_MIN = 20;

interface TaskDialogProps {
  title: ReactNode;
  description: ReactNode;
  request: TaskRequest;
  /** The provider whose login the task needs, if the request does not name it. */
  provider?: string;
  /** A task that was started earlier. */
  resumed?: ProviderTask;
  submitLabel: string;
  destructive?: boolean;
  /** False while the form is incomplete. */
  canSubmit?: boolean;
  /** A change that needs no vault, to make in place of the task. It returns a confirmation. */
  instead?: { command: string; perform: () => Promise<string> };
  className?: string;
  onClose: (task?: ProviderTask) => void;
  /** Return to an earlier step that has the form fields. */
  onBack?: () => void;
  /** Form fields. They are hidden once the task has started. */
  children?: ReactNode;
}

/** A dialog that connects the provider and unlocks the vault if needed, then starts a task and follows it. */
export function TaskDialog(props: TaskDialogProps) {
  const { instead, onClose } = props;
  const access = useAccess(props.provider ?? props.request.provider ?? "");
  const { task, setTask, error } = useTask(props.resumed);
  const request = task ? { ...task.request, ...(task.question && { accept_cost: task.question }) } : props.request;
  const start = useAction(async () => {
    if (instead) {
      toast.success(await instead.perform());
      return onClose();
    }
    await access.grant();
    setTask(await startTask(request));
    dismiss(task);
  });
  const stop = useAction(endTask);
  const close = () => {
    if (start.busy) return;
    dismiss(task);
    onClose(task);
  };
  const back = () => {
    dismiss(task);
    start.reset();
    setTask(undefined);
    props.onBack?.();
  };
  const canStart = task?.state !== "running" && task?.state !== "done";
  const canSubmit = canStart && (task !== undefined || (props.canSubmit ?? true)) && (!!instead || access.isComplete);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (canSubmit) void start.run();
  };
  const description = task?.state === "running" ? "You can close this dialog; the task continues." : props.description;
  return (
    <Dialog title={props.title} description={description} className={props.className} onClose={close}>
      <form onSubmit={submit} onChange={start.reset} className="flex flex-col gap-4">
        {task ? <TaskProgress task={task} /> : props.children}
        {canStart && !instead && access.fields}
        <ProblemAlert error={start.error ?? stop.error ?? error} />
        <Command text={instead?.command ?? taskCommand(request)} />
        <DialogFooter>
          {task?.state === "running" && (
            <Button variant="outline" busy={stop.busy} onClick={() => void stop.run(task.id)}>
              Stop
            </Button>
          )}
          {canStart && (props.onBack ?? (task && props.children)) && (
            <Button variant="outline" className="mr-auto" disabled={start.busy} onClick={back}>
              Back
            </Button>
          )}
          <CloseButton state={task?.state} disabled={start.busy} onClick={close} />
          {canStart && (
            <Button
              type="submit"
              variant={props.destructive ? "destructive" : "default"}
              busy={start.busy}
              disabled={!canSubmit}
            >
              {!task ? props.submitLabel : task.question ? "Accept the cost" : "Try again"}
            </Button>
          )}
        </DialogFooter>
      </form>
    </Dialog>
  );
}

function CloseButton({ state, ...props }: { state?: ProviderTask["state"]; disabled: boolean; onClick: () => void }) {
  const button = useRef<HTMLButtonElement>(null);
  // The submit button disappears when the task starts. A second Enter must not accept a cost unread, either.
  useEffect(() => {
    if (state && !props.disabled) button.current?.focus();
  }, [state, props.disabled]);
  return (
    <Button ref={button} variant={state === "done" ? "default" : "outline"} {...props}>
      {state === "done" ? "Done" : state === "running" || state === "failed" ? "Close" : "Cancel"}
    </Button>
  );
}

/** Remove a task that the user has seen end from the node's list. */
function dismiss(task: ProviderTask | undefined): void {
  if (!task || task.state === "running") return;
  endTask(task.id).catch((failure: unknown) => {
    const { status, title } = asApiError(failure).problem;
    if (status !== 404) toast.error(`The task stays in the list: ${title}`);
  });
}

/** Ask for what the node lacks to act at a provider: a token, the vault key, or nothing. */
function useAccess(name: string) {
  const { data: vault, error } = useVault();
  const provider = useProvider(name);
  const passphrase = usePassphrase();
  const token = useNewToken(name);
  const needsToken = !!vault && name !== "" && !vault.entries.some((entry) => entry.name === name);
  const needsKey = needsToken || (!!vault && vault.unlocked_for_s < UNLOCKED_S_MIN);
  const asked = useHeld({ needsToken, needsKey });
  const grant = async () => {
    if (!needsKey) return;
    await asked.holdDuring(async () => {
      const opened = await passphrase.open();
      await unlockNode(opened);
      if (needsToken && token.value) await checkOrUndo(name, await storeToken(opened, token.value));
    });
    passphrase.clear();
    token.clear();
  };
  const fields = (
    <>
      <ProblemAlert error={error} />
      {asked.value.needsToken && provider && (
        <>
          <p>{provider.title} is not connected yet. The token is encrypted in this browser and stored in the vault.</p>
          <TokenFields provider={provider} token={token} />
        </>
      )}
      {asked.value.needsKey && (
        <>
          <PassphraseFields passphrase={passphrase} />
          <UnlockNotice />
        </>
      )}
    </>
  );
  return {
    fields,
    grant,
    isComplete: !!vault && (!needsKey || passphrase.isComplete) && (!needsToken || !!token.value),
  };
}

/** Return a value that stays as it is during some work, so that a form does not change while it is being submitted. */
function useHeld<T>(current: T) {
  const [held, setHeld] = useState<T>();
  const holdDuring = async (work: () => Promise<void>) => {
    setHeld(current);
    await work().finally(() => setHeld(undefined));
  };
  return { value: held ?? current, holdDuring };
}
