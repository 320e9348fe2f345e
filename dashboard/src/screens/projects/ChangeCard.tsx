import { Undo2 } from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { CancelDialog } from "@/screens/apps/DeploysCard";
import type { Result } from "@/screens/deploy/run";
import { Service } from "@/screens/deploy/steps/ComposeSteps";
import { Warnings } from "@/screens/deploy/steps/parts";
import { Output, StageIcon } from "@/screens/deploy/steps/RunStep";
import { type Change, dismiss, headline, type Kind } from "@/screens/projects/changes";
import { rollbackCommand } from "@/screens/projects/RollbackDialog";

const DOING: Record<Kind, string> = { install: "Installing", update: "Updating", rollback: "Rolling back" };

interface ChangeProps {
  project: string;
  change: Change;
}

/** The progress of an install, an update or a rollback. */
export function ChangeProgress({ project, change: { kind, job, run } }: ChangeProps) {
  const [isCancelling, setCancelling] = useState(false);
  return (
    <Card>
      <CardHeader title={`${DOING[kind]} ${project}`} description={`You can close this page; the ${kind} continues.`}>
        {kind !== "rollback" && (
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
  onRollBack: (checkpoint: number | undefined) => void;
}

/** The end of a change, and the way on after a failure. */
export function ChangeOutcome({ project, change, result, onRollBack }: OutcomeProps) {
  const { kind, checkpoint, form, run } = change;
  const title = headline(project, change);
  if (result.outcome === "healthy") {
    const undo = kind === "rollback" && checkpoint !== undefined && (
      <ActionButton scope="admin" variant="outline" size="sm" onClick={() => onRollBack(checkpoint)}>
        Undo the rollback
      </ActionButton>
    );
    return (
      <>
        <Alert tone="success" title={title} action={undo} />
        <Warnings texts={result.warnings} />
      </>
    );
  }
  const isUnknown = result.outcome === "unknown";
  const causes = [result.text, result.error?.detail, result.error?.hint].filter((text): text is string => !!text);
  return (
    <Card>
      <CardContent className="flex flex-col gap-4">
        <Alert tone={isUnknown ? "warning" : "danger"} title={title}>
          {causes.map((text, index) => (
            <p key={index} className="whitespace-pre-wrap">
              <Sentence text={text} />
            </p>
          ))}
        </Alert>
        <Warnings texts={result.warnings} />
        {!!result.services?.length && (
          <ul aria-label="Results" className="space-y-2.5">
            {result.services.map((row) => (
              <Service key={row.app} row={row} />
            ))}
          </ul>
        )}
        <Output label="Output" run={run} />
        {checkpoint !== undefined && (
          <p>
            Checkpoint {checkpoint} has the code and the data from before this {kind}.
          </p>
        )}
        <div className="flex flex-wrap gap-2">
          {checkpoint !== undefined && (
            <ActionButton scope="admin" size="sm" onClick={() => onRollBack(checkpoint)}>
              <Undo2 aria-hidden /> Review the rollback
            </ActionButton>
          )}
          {form && !isUnknown && (
            <Button asChild size="sm">
              <Link href={form}>Back to the form</Link>
            </Button>
          )}
          <Button variant="outline" size="sm" onClick={() => dismiss(project)}>
            Dismiss
          </Button>
        </div>
        {checkpoint !== undefined && <Command text={rollbackCommand(project, checkpoint)} />}
      </CardContent>
    </Card>
  );
}
