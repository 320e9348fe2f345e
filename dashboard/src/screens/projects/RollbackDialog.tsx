import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Loadable } from "@/components/states";
import { Sentence } from "@/components/text";
import { Checkbox, Field, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { Warnings } from "@/screens/deploy/steps/parts";
import { startChange } from "@/screens/projects/changes";
import type { ProjectCheckpoint, ProjectRollback, RolledBackService } from "@sdk/schema";

export function rollbackCommand(project: string, to: number | undefined, keepData = false): string {
  return command("projects", "rollback", project, to !== undefined && "--to", to, keepData && "--keep-data");
}

interface RollbackDialogProps {
  project: string;
  /** Without it, the node chooses the checkpoint from before the last update. */
  checkpoint: number | undefined;
  onClose: () => void;
}

/** Show what a return to a checkpoint loses, and start it. */
export function RollbackDialog({ project, checkpoint, onClose }: RollbackDialogProps) {
  const [chosen, setChosen] = useState(checkpoint);
  const [keepData, setKeepData] = useState(false);
  // The list stays while another preview loads or is refused.
  const [known, setKnown] = useState<ProjectRollback>();
  const path = { name: project };
  const preview = useQuery(`${chosen} ${keepData}`, async (signal) => {
    const query = { to: chosen, keep_data: keepData };
    const plan = await call(api.GET("/v1/projects/{name}/rollback", { params: { path, query }, signal }));
    setKnown(plan);
    return plan;
  });
  const to = chosen ?? known?.checkpoint.number;
  const body = { to, keep_data: keepData };
  return (
    <ActionDialog
      title={`Roll back ${project}?`}
      description="Its apps stop and return to a checkpoint. The present state is saved first, as a new checkpoint."
      command={rollbackCommand(project, to, keepData)}
      submitLabel="Roll back"
      destructive
      canSubmit={!!preview.data && !preview.error}
      perform={() =>
        startChange(project, { kind: "rollback" }, (options) =>
          api.POST("/v1/projects/{name}/rollback", { params: { path }, body, ...options }),
        )
      }
      onClose={onClose}
    >
      {known && (
        <Field label="Checkpoint">
          <Select className="truncate" value={to} onChange={(event) => setChosen(Number(event.target.value))}>
            {known.checkpoints.map((each) => (
              <option key={each.number} value={each.number}>
                {labelOf(each)}
              </option>
            ))}
          </Select>
        </Field>
      )}
      <Checkbox
        label="Keep the present data"
        hint="Only the releases and variables return. An older version may be unable to read newer data."
        checked={keepData}
        onChange={(event) => setKeepData(event.target.checked)}
      />
      <Loadable state={preview}>{(plan) => <Effects plan={plan} />}</Loadable>
    </ActionDialog>
  );
}

function labelOf({ number, before, created_at }: ProjectCheckpoint): string {
  return `${number}: before the ${before} of ${new Date(created_at).toLocaleString()}`;
}

/** Describe the effect on an app. The plan's losses name those that are removed. */
function stepOf({ app, action, release, to }: RolledBackService): string | undefined {
  if (action === "roll-back") return `${app} goes from release ${release} to release ${to}`;
  if (action === "keep") return `${app} keeps release ${release}`;
  return action === "stop" ? `${app} stays stopped, because it is newer` : undefined;
}

function Effects({ plan }: { plan: ProjectRollback }) {
  return (
    <>
      <ul aria-label="Effects" className="list-disc space-y-1 pl-5 wrap-anywhere">
        {plan.services.filter(stepOf).map((service) => (
          <li key={service.app}>
            {stepOf(service)}
            {service.changes.map((change) => (
              <p key={change} className="font-mono text-xs text-muted-foreground">
                {change}
              </p>
            ))}
          </li>
        ))}
        {plan.losses.map((loss) => (
          <li key={loss} className="font-medium">
            <Sentence text={loss} />
          </li>
        ))}
      </ul>
      <Warnings texts={plan.warnings} />
    </>
  );
}
