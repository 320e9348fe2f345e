import { Undo2 } from "lucide-react";
import { useEffect, useRef, useState } from "react";
import { Link } from "wouter";

import { useAction } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { CancelDialog } from "@/screens/apps/DeploysCard";
import type { Result } from "@/screens/deploy/run";
import { Service } from "@/screens/deploy/steps/ComposeSteps";
import { Warnings } from "@/screens/deploy/steps/parts";
import { Output, StageIcon } from "@/screens/deploy/steps/RunStep";
import { forPage } from "@/screens/history/wording";
import { type Change, dismiss, headline, type Kind } from "@/screens/projects/changes";
import { type Return, returnCommand, RollbackDialog, startReturn } from "@/screens/projects/RollbackDialog";

const DOING: Record<Kind, string> = {
  install: "Installing",
  update: "Updating",
  rollback: "Rolling back",
  restore: "Restoring",
  checkpoint: "Taking a checkpoint of",
  clone: "Cloning",
  rename: "Renaming",
};

interface ChangeProps {
  name: string;
  change: Change;
}

/** The progress of a change of an app or a project, and then its outcome. */
export function ChangeCard({ name, change }: ChangeProps) {
  const { result } = change.run;
  const element = useFocusWhenLost(!result);
  return (
    <div ref={element} role="group" aria-label="Progress" tabIndex={-1} className="grid gap-4 outline-none">
      {!result && <Progress name={name} change={change} />}
      {result?.outcome === "healthy" && <Success name={name} change={change} result={result} />}
      {result && result.outcome !== "healthy" && <Failure name={name} change={change} result={result} />}
    </div>
  );
}

/** Focus an element when a change starts or ends, if that has removed the focused button. */
function useFocusWhenLost(isBusy: boolean) {
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => {
    // A dialog that started the change closes in a later task.
    const timer = setTimeout(() => {
      if (document.activeElement === document.body) element.current?.focus();
      else if (isBusy) element.current?.scrollIntoView({ block: "nearest" });
    });
    return () => clearTimeout(timer);
  }, [isBusy]);
  return element;
}

function Progress({ name, change: { kind, job, run, original } }: ChangeProps) {
  const [isCancelling, setCancelling] = useState(false);
  const subject = original ? `${original} to ${name}` : name;
  return (
    <Card>
      <CardHeader title={`${DOING[kind]} ${subject}`} description={`You can close this page; the ${kind} continues.`}>
        {(kind === "install" || kind === "update") && (
          <ActionButton
            scope="deploy"
            needsQuorum={false}
            variant="outline"
            size="sm"
            onClick={() => setCancelling(true)}
          >
            Cancel {kind}
          </ActionButton>
        )}
      </CardHeader>
      <CardContent className="flex flex-col gap-3">
        <div className="flex items-start gap-2.5">
          <StageIcon state="active" />
          <div role="status" className="min-w-0 space-y-1 wrap-anywhere">
            {[run.status, ...(run.services?.values() ?? [])].map((text, index) => (
              <p key={index}>
                <Sentence text={text} />
              </p>
            ))}
          </div>
        </div>
        <Output label="Output" run={run} />
      </CardContent>
      {isCancelling && <CancelDialog id={job} kind={kind} onClose={() => setCancelling(false)} />}
    </Card>
  );
}

interface OutcomeProps extends ChangeProps {
  result: Result;
}

/** Return the way back to the state before a change, if it has one. */
function wayBack(name: string, { kind, checkpoint, keepData }: Change): Return | undefined {
  if (checkpoint === undefined || !["install", "update", "rollback", "restore"].includes(kind)) return undefined;
  return { kind: kind === "restore" ? "restore" : "rollback", name, to: checkpoint, keepData };
}

function Success({ name, change, result }: OutcomeProps) {
  const back = wayBack(name, change);
  const undo = useAction((wanted: Return) => startReturn(wanted, change.route));
  const button = back && (
    <ActionButton scope="admin" variant="outline" size="sm" busy={undo.busy} onClick={() => void undo.run(back)}>
      Undo the {change.kind}
    </ActionButton>
  );
  return (
    <>
      <Alert tone="success" title={headline(name, change)} action={button}>
        {back && `Checkpoint ${back.to} has the state from before.`}
      </Alert>
      <ProblemAlert error={undo.error} />
      <Warnings texts={forPage(result.warnings)} />
    </>
  );
}

function Failure({ name, change, result }: OutcomeProps) {
  const { kind, back, run } = change;
  const [isReviewing, setReviewing] = useState(false);
  const undo = wayBack(name, change);
  const isUnknown = result.outcome === "unknown";
  const causes = [result.text, result.error?.detail, result.error?.hint].filter((text): text is string => !!text);
  return (
    <Card>
      <CardContent className="flex flex-col gap-4">
        <Alert tone={isUnknown ? "warning" : "danger"} title={headline(name, change)}>
          {causes.map((text, index) => (
            <p key={index} className="whitespace-pre-wrap">
              <Sentence text={text} />
            </p>
          ))}
        </Alert>
        <Warnings texts={forPage(result.warnings)} />
        {!!result.services?.length && (
          <ul aria-label="Results" className="space-y-2.5">
            {result.services.map((row) => (
              <Service key={row.app} row={row} />
            ))}
          </ul>
        )}
        <Output label="Output" run={run} />
        {undo && (
          <p>
            Checkpoint {undo.to} has the code and the data from before this {kind}.
          </p>
        )}
        <div className="flex flex-wrap gap-2">
          {undo && (
            <ActionButton scope="admin" size="sm" onClick={() => setReviewing(true)}>
              <Undo2 aria-hidden /> Review the {kind === "restore" ? "undo" : "rollback"}
            </ActionButton>
          )}
          {back && !isUnknown && (
            <Button asChild size="sm">
              <Link href={back.route}>{back.label}</Link>
            </Button>
          )}
          <Button variant="outline" size="sm" onClick={() => dismiss(name)}>
            Dismiss
          </Button>
        </div>
        {undo && <Command text={returnCommand(undo)} />}
      </CardContent>
      {undo && isReviewing && (
        <RollbackDialog kind={undo.kind} name={name} checkpoint={undo.to} onClose={() => setReviewing(false)} />
      )}
    </Card>
  );
}
