import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Loadable } from "@/components/states";
import { Sentence } from "@/components/text";
import { Checkbox, Field, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { projectRoute } from "@/screens/apps/parts";
import { Warnings } from "@/screens/deploy/steps/parts";
import { forPage, labelOf } from "@/screens/history/wording";
import { routeOf, startChange } from "@/screens/projects/changes";
import type { ProjectRollback, RolledBackService } from "@sdk/schema";

/** A return to a checkpoint. A project's rollback keeps the secrets; a restore can bring them back too. */
export interface Return {
  kind: "rollback" | "restore";
  name: string;
  to: number | undefined;
  keepData?: boolean;
  keepSecrets?: boolean;
}

export function returnCommand({ kind, name, to, keepData, keepSecrets }: Return): string {
  const flags = [to !== undefined && "--to", to, keepData && "--keep-data", keepSecrets && "--keep-secrets"];
  return command(kind === "rollback" ? "projects" : "apps", kind, name, ...flags);
}

function preview({ kind, name, to, keepData, keepSecrets }: Return, signal: AbortSignal): Promise<ProjectRollback> {
  const path = { name };
  const query = { to, keep_data: keepData };
  if (kind === "rollback") return call(api.GET("/v1/projects/{name}/rollback", { params: { path, query }, signal }));
  const params = { path, query: { ...query, keep_secrets: keepSecrets } };
  return call(api.GET("/v1/apps/{name}/restore", { params, signal }));
}

/** Start a return, whose progress the screen at `route` shows. */
export function startReturn({ kind, name, to, keepData, keepSecrets }: Return, route: string): Promise<void> {
  const params = { path: { name } };
  const body = { to, keep_data: keepData };
  return startChange(name, { kind, route }, (options) =>
    kind === "rollback"
      ? api.POST("/v1/projects/{name}/rollback", { params, body, ...options })
      : api.POST("/v1/apps/{name}/restore", { params, body: { ...body, keep_secrets: keepSecrets }, ...options }),
  );
}

interface RollbackDialogProps extends Pick<Return, "kind" | "name"> {
  /** Without it, the node chooses the checkpoint. */
  checkpoint: number | undefined;
  /** Gets the route of the screen that shows the progress. */
  onStarted?: (route: string) => void;
  onClose: () => void;
}

/** Show what a return to a checkpoint loses, and start it. */
export function RollbackDialog({ kind, name, checkpoint, onStarted, onClose }: RollbackDialogProps) {
  const [choices, setChoices] = useState({ to: checkpoint, keepData: false, keepSecrets: false });
  const choose = (more: Partial<typeof choices>) => setChoices({ ...choices, ...more });
  // The list stays while another preview loads or is refused.
  const [known, setKnown] = useState<ProjectRollback>();
  const plan = useQuery(JSON.stringify(choices), async (signal) => {
    const loaded = await preview({ kind, name, ...choices }, signal);
    setKnown(loaded);
    return loaded;
  });
  const wanted: Return = { kind, name, ...choices, to: choices.to ?? known?.checkpoint.number };
  const verb = kind === "rollback" ? "Roll back" : "Restore";
  const services = known?.services ?? [];
  const isRemoved = services.length > 0 && services.every(({ action }) => action === "create");
  const hasData = known?.checkpoints.find(({ number }) => number === wanted.to)?.data.length !== 0;
  const perform = async () => {
    const apps = services.map(({ app }) => app);
    const route = kind === "rollback" ? projectRoute(name) : routeOf(name, apps);
    await startReturn(wanted, route);
    onStarted?.(route);
  };
  return (
    <ActionDialog
      title={`${verb} ${name}?`}
      description={
        isRemoved
          ? "It comes back with its release, settings, secrets, domains and data."
          : "It stops and returns to a checkpoint. The present state is saved first, so you can undo this."
      }
      command={returnCommand(wanted)}
      submitLabel={verb}
      destructive={!isRemoved}
      canSubmit={!!plan.data && !plan.error}
      perform={perform}
      onClose={onClose}
    >
      {known && (
        <Field label="Checkpoint">
          <Select
            className="truncate"
            value={wanted.to}
            onChange={(event) => choose({ to: Number(event.target.value) })}
          >
            {known.checkpoints.map((each) => (
              <option key={each.number} value={each.number}>
                {labelOf(each)}
                {each.gaps.length > 0 && " (incomplete)"}
              </option>
            ))}
          </Select>
        </Field>
      )}
      {(choices.keepData || hasData) && (
        <Checkbox
          label="Keep the present data"
          hint="Volumes, databases and files stay as they are. An older release may be unable to read newer data."
          checked={choices.keepData}
          onChange={(event) => choose({ keepData: event.target.checked })}
        />
      )}
      {kind === "restore" && (choices.keepSecrets || !!known?.secrets.length) && (
        <Checkbox
          label="Keep the present secrets"
          hint="Choose this if you replaced one because it had leaked."
          checked={choices.keepSecrets}
          onChange={(event) => choose({ keepSecrets: event.target.checked })}
        />
      )}
      <Loadable state={plan}>{(data) => <Effects plan={data} />}</Loadable>
    </ActionDialog>
  );
}

/** Describe the effect on an app. The plan's losses name those that are removed. */
function stepOf({ app, action, release, to }: RolledBackService): string | undefined {
  if (action === "roll-back") return `${app} goes from release ${release} to release ${to}`;
  if (action === "keep") return `${app} keeps release ${release}`;
  if (action === "create") return `${app} comes back with release ${release}`;
  return action === "stop" ? `${app} stays stopped, because it is newer` : undefined;
}

function dataOf({ volumes, databases, tables, buckets }: ProjectRollback): string[] {
  return [
    ...volumes.flatMap(({ app, volumes }) => volumes.map((name) => `the volume ${app}/${name}`)),
    ...databases.map((name) => `the PostgreSQL database ${name}`),
    ...tables.map((app) => `the tables of ${app}`),
    ...buckets.map((name) => `the bucket ${name}`),
  ];
}

function Effects({ plan }: { plan: ProjectRollback }) {
  const data = dataOf(plan);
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
        {plan.secrets.length > 0 && (
          <li>these secrets differ, and return to their earlier values: {plan.secrets.join(", ")}</li>
        )}
        <li>{data.length > 0 ? `this data is restored: ${data.join(", ")}` : "no data changes"}</li>
        {plan.losses.map((loss) => (
          <li key={loss} className="font-medium">
            <Sentence text={loss} />
          </li>
        ))}
      </ul>
      <Warnings texts={forPage(plan.warnings)} />
    </>
  );
}
