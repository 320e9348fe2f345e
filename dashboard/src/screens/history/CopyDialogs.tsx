/** The dialogs that clone and rename an app or a project. Both show the node's plan for the name that is typed. */

import { useEffect, useState } from "react";

import { api, call } from "@/api/client";
import { type Loaded, useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Loadable } from "@/components/states";
import { Sentence } from "@/components/text";
import { Checkbox, Field, Input, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { discardDraft } from "@/screens/apps/settings/store";
import { forPage, labelOf } from "@/screens/history/wording";
import { routeOf, type Send, startChange } from "@/screens/projects/changes";
import { navigate } from "@/shell/route";
import type { AppHistory, ClonePlan } from "@sdk/schema";

const TYPING_PAUSE_MS = 300;

interface Props {
  history: AppHistory;
  onClose: () => void;
}

export function CloneDialog({ history, checkpoint, onClose }: Props & { checkpoint: number | undefined }) {
  const [typed, setTyped] = useState(`${history.name}-copy`);
  const [to, setTo] = useState(checkpoint);
  const [checked, setChecked] = useState<string[]>([]);
  const name = typed.trim();
  const params = { path: { name: history.name } };
  const plan = usePlan(name, to, (signal) =>
    call(api.POST("/v1/apps/{name}/clone/plan", { params, body: { name, to }, signal })),
  );
  const secrets = plan.data?.secrets ?? [];
  const kept = secrets.filter((secret) => checked.includes(secret));
  const flags = [to !== undefined && "--to", to, ...kept.flatMap((secret) => ["--keep-secret", secret])];
  const body = { name, to, keep_secrets: kept };
  return (
    <ActionDialog
      title={`Clone ${history.name}`}
      description="The copy has data of its own. It is private and has no domains."
      command={command("apps", "clone", history.name, name || "NAME", ...flags)}
      submitLabel="Clone"
      canSubmit={!!plan.data && !plan.error}
      perform={() =>
        start("clone", history, name, (options) => api.POST("/v1/apps/{name}/clone", { params, body, ...options }))
      }
      onClose={onClose}
    >
      <Field label="Name of the copy">
        <Input value={typed} onChange={(event) => setTyped(event.target.value)} />
      </Field>
      <Field label="Copy from">
        <Select
          className="truncate"
          value={to ?? ""}
          onChange={(event) => setTo(Number(event.target.value) || undefined)}
        >
          <option value="">The present state</option>
          {history.checkpoints
            .filter(({ data }) => data.length > 0)
            .map((each) => (
              <option key={each.number} value={each.number}>
                {labelOf(each)}
              </option>
            ))}
        </Select>
      </Field>
      {name && <Effects plan={plan} verb="is copied to" />}
      {secrets.length > 0 && (
        <fieldset className="grid min-w-0 gap-2 wrap-anywhere">
          <legend className="font-medium">Secrets</legend>
          <p className="text-[13px] text-muted-foreground">
            With these values, the copy may reach the databases and services of {history.name}. If you leave one
            unchecked, the copy stays stopped until you keep, change or remove it on the copy's screen.
          </p>
          {secrets.map((secret) => (
            <Checkbox
              key={secret}
              label={`Keep the value of ${secret}`}
              checked={kept.includes(secret)}
              onChange={({ target }) =>
                setChecked(target.checked ? [...kept, secret] : kept.filter((each) => each !== secret))
              }
            />
          ))}
        </fieldset>
      )}
    </ActionDialog>
  );
}

export function RenameDialog({ history, onClose }: Props) {
  const [typed, setTyped] = useState("");
  const name = typed.trim();
  const request = { params: { path: { name: history.name } }, body: { name } };
  const plan = usePlan(name, undefined, (signal) =>
    call(api.POST("/v1/apps/{name}/rename/plan", { ...request, signal })),
  );
  return (
    <ActionDialog
      title={`Rename ${history.name}`}
      description="It keeps its data, its domains and its tokens, and is stopped during the rename."
      command={command("apps", "rename", history.name, name || "NAME")}
      submitLabel="Rename"
      canSubmit={!!plan.data && !plan.error}
      perform={async () => {
        await start("rename", history, name, (options) =>
          api.POST("/v1/apps/{name}/rename", { ...request, ...options }),
        );
        history.apps.forEach(discardDraft);
      }}
      onClose={onClose}
    >
      <Field label="New name">
        <Input value={typed} onChange={(event) => setTyped(event.target.value)} />
      </Field>
      {name && <Effects plan={plan} verb="becomes" />}
    </ActionDialog>
  );
}

/** Load the plan once the user has stopped typing. A plan for another name is never returned. */
function usePlan(name: string, to: number | undefined, load: (signal: AbortSignal) => Promise<ClonePlan>) {
  const [settled, setSettled] = useState(name);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(name), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [name]);
  return useQuery(name && name === settled ? `${to} ${name}` : null, load);
}

/** Start the change, and follow it on the screen of the new name. */
async function start(kind: "clone" | "rename", from: AppHistory, name: string, send: Send) {
  const route = routeOf(
    name,
    from.apps.map((app) => (app === from.name ? name : app)),
  );
  const back = { label: `Back to ${from.name}`, route: routeOf(from.name, from.apps) };
  await startChange(name, { kind, route, back, original: from.name }, send);
  navigate(route);
}

function Effects({ plan, verb }: { plan: Loaded<ClonePlan>; verb: string }) {
  return (
    <Loadable state={plan} rows={1}>
      {({ apps, notes }) => (
        <ul aria-label="Effects" className="list-disc space-y-1 pl-5 wrap-anywhere">
          {[...Object.entries(apps).map(([app, name]) => `${app} ${verb} ${name}`), ...forPage(notes)].map((text) => (
            <li key={text}>
              <Sentence text={text} />
            </li>
          ))}
        </ul>
      )}
    </Loadable>
  );
}
