import { Rocket } from "lucide-react";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Checkbox } from "@/components/ui/input";
import { cn } from "@/lib/cn";
import type { Plan } from "@sdk/schema";

import { commandsOf, envFilesOnlyTheCliUploads, fileNameOf, needsSaving } from "../commands";
import { canStart, type Draft, type Review } from "../machine";
import type { Project } from "../source/project";
import { dispatch, startDeploy, useWizard } from "../store";
import { FileLists, filesSummary } from "./FileLists";
import { KeptData } from "./KeptData";
import { Disclosure, SaveManifestButton, StepFooter, Warnings } from "./parts";
import { Names } from "./SecretsStep";

const SIGNS: Record<string, { label: string; className: string }> = {
  "+": { label: "start", className: "bg-success-soft text-success" },
  "-": { label: "stop", className: "bg-danger-soft text-danger" },
};

export function ReviewStep({ project, draft, review }: { project: Project; draft: Draft; review: Review }) {
  const state = useWizard();
  const { name, existing, secrets } = review;
  const fresh = review.plan.kept ? "Removed app" : "New app";
  const mustSave = needsSaving(project, draft);
  const unignored = envFilesOnlyTheCliUploads(review, state.secrets);
  return (
    <>
      {existing && (
        <Alert tone="warning" title={`This deploy replaces the app ${name}`}>
          <p>The new release takes the place of release {existing.release}, and gets its URL and its secrets.</p>
        </Alert>
      )}
      <Warnings texts={review.warnings} />
      <Card>
        <CardHeader title={`Plan for ${name}`} description="Nothing has changed yet.">
          <Badge tone={existing ? "warning" : "success"}>{existing ? "Existing app" : fresh}</Badge>
        </CardHeader>
        <CardContent className="flex flex-col gap-3">
          <PlanSteps plan={review.plan} />
          <Names title="Secrets to store for the mesh" names={secrets.shared} />
          <Names title={`Secrets to store for ${name}`} names={secrets.own} />
          <Names title="Secrets that stay" names={secrets.kept} />
          {existing?.container?.image && existing.volumes && (
            <Checkbox
              label="Pull a newer image"
              hint="Otherwise an app with volumes keeps its image, even if the tag has moved."
              checked={!!review.pull}
              onChange={(event) => dispatch({ type: "pull", pull: event.target.checked })}
            />
          )}
        </CardContent>
      </Card>
      <KeptData plan={review.plan} />
      {review.selection.files.length > 0 && (
        <Card>
          <CardHeader title="Files" description={filesSummary(review.selection)} />
          <CardContent className="flex flex-col gap-3">
            <FileLists project={project} selection={review.selection} />
          </CardContent>
        </Card>
      )}
      <Card>
        <CardHeader
          title="From the command line"
          description={
            mustSave
              ? `Save the settings as ${fileNameOf(draft)} in the project's folder, and run there:`
              : project.kind !== "image" && "Run in the project's folder:"
          }
        >
          {(mustSave || !draft.path) && <SaveManifestButton project={project} draft={draft} />}
        </CardHeader>
        <CardContent className="flex flex-col gap-2">
          <Command text={commandsOf(project, draft, review, state.secrets).join(" &&\n")} />
          {unignored.length > 0 && (
            <p className="text-[13px] wrap-anywhere text-muted-foreground">
              Unlike this page, the command uploads {unignored.join(", ")}. To prevent that, list it in .gitignore.
            </p>
          )}
        </CardContent>
      </Card>
      {review.risks.map(({ label, reason }) => (
        <Checkbox
          key={label}
          label={<span className="font-medium">{label}</span>}
          hint={reason}
          className="rounded-lg border border-warning/30 bg-warning-soft px-3 py-2.5 wrap-anywhere"
          checked={state.accepted.includes(label)}
          onChange={(event) => dispatch({ type: "accepted", label, isAccepted: event.target.checked })}
        />
      ))}
      <StepFooter back="secrets">
        <ActionButton
          scope="deploy"
          className="max-w-full"
          disabled={!canStart(state)}
          onClick={() => void startDeploy()}
        >
          <Rocket aria-hidden />
          <span className="truncate">{existing ? `Replace ${name}` : `Deploy ${name}`}</span>
        </ActionButton>
      </StepFooter>
    </>
  );
}

function PlanSteps({ plan }: { plan: Plan }) {
  const reasons = (
    <ul className="space-y-1 text-[13px] wrap-anywhere text-muted-foreground">
      {plan.reasons.map((reason, index) => (
        <li key={index}>
          <Sentence text={reason} />
        </li>
      ))}
    </ul>
  );
  return (
    <>
      <ol aria-label="Plan" tabIndex={0} className="max-h-80 space-y-1.5 overflow-y-auto">
        {plan.steps.map(({ sign, text }, index) => (
          <li key={index} className="flex items-start gap-2 wrap-anywhere">
            <span
              role="img"
              aria-label={SIGNS[sign]?.label ?? "change"}
              className={cn(
                "grid size-5 shrink-0 place-items-center rounded-sm font-mono text-xs",
                SIGNS[sign]?.className ?? "bg-accent-soft text-accent",
              )}
            >
              {sign}
            </span>
            <span>
              <Sentence text={text} />
            </span>
          </li>
        ))}
      </ol>
      {plan.reasons.length > 0 && <Disclosure summary="Reasons">{reasons}</Disclosure>}
    </>
  );
}
