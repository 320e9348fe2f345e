/** The form of an app's settings. Edits go into its draft; only the node validates them. */

import type { ReactNode } from "react";

import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Checkbox, Field, Input, Select, Textarea } from "@/components/ui/input";
import { cn } from "@/lib/cn";
import { isAutoscaled, valueOf, withAutoscaling, withSetting } from "@/screens/apps/settings/draft";
import type { Editor } from "@/screens/apps/settings/store";
import { NO_VOLUMES, textOfVolumes, volumesOf } from "@/screens/apps/settings/volumes";
import { VolumesEditor } from "@/screens/apps/settings/VolumesEditor";
import type { App } from "@sdk/schema";

type Setting = [key: string, label: string, hint: string, isCommand?: boolean];

const COMMAND: Setting = ["command", "Start command", "Run by sh. A web app must listen on $PORT.", true];
const IMAGE_COMMAND: Setting = ["command", "Start command", "Empty: the image's own command.", true];
const RELEASE: Setting = ["release_command", "Release command", "Runs once before a rollout, as for migrations.", true];
const BUILD: Setting = ["build", "Build command", "Runs after the dependencies are installed.", true];
const PACKAGES: Setting = ["packages", "Packages", "From conda-forge, such as ffmpeg, nodejs=22."];
const IMAGE: Setting = ["image", "Image", "A name with a tag or a digest."];

const KEEP_PATH: Setting = ["http.keep_path", "Keep a domain's path", "At example.com/api, it gets /api/x and not /x."];

const RESOURCES: Setting[] = [
  ["resources.memory", "Memory", "Such as 512Mi or 2Gi."],
  ["resources.cpu", "CPU", "Its share of a busy node, in cores, such as 0.5."],
  ["resources.disk", "Disk", "For its files, without volumes."],
];
const ACCESS: Setting[] = [
  ["http.allow", "Allowed addresses", "Such as inside, 203.0.113.0/24. Empty: any address."],
  ["http.password", "Password secret", "The name of a secret of the mesh, not the password itself. Empty: none."],
];
const HEALTH_PATH: Setting = ["health.path", "Health check path", "Such as /health. Empty: an open port is enough."];
const HEALTH: Setting[] = [
  ["health.interval", "Interval", "Between checks, such as 5s."],
  ["health.timeout", "Timeout", "Of one check."],
  ["health.unhealthy_after", "Failures", "In a row, before a restart."],
  ["rollout.deadline", "Time to start", "A release fails after this long without progress."],
];
const AUTOSCALE: Setting[] = [
  ["autoscale.min", "Fewest replicas", "0 stops the app when it is idle."],
  ["autoscale.max", "Most replicas", "Leave room for other apps."],
  ["autoscale.cooldown", "Cooldown", "Before replicas are removed, such as 5m."],
  ["autoscale.requests", "Target requests", "Waiting for a response, per replica."],
  ["autoscale.cpu", "Target CPU", "Of the reserved CPU, such as 70%."],
  ["autoscale.memory", "Target memory", "Of the memory limit, such as 80%."],
];

export function SettingCards({ app, editor }: { app: App; editor: Editor }) {
  const fields = (settings: Setting[]) =>
    settings.map((setting) => <SettingField key={setting[0]} setting={setting} editor={editor} />);
  const isWorker = app.kind === "worker";
  const isOn = isAutoscaled(editor.draft, editor.current);
  const initial = {
    "autoscale.max": String(Math.max(3, app.replicas)),
    ...(isWorker ? { "autoscale.cpu": "70%" } : { "autoscale.requests": "20" }),
  };
  return (
    <>
      <Section title="Build and run" className="sm:grid-cols-2">
        {fields(runSettings(app, editor.current.get("runtime") === "static"))}
      </Section>
      {app.kind === "web" && (
        <Section title="Access" description="Applies at all of the app's URLs." className="sm:grid-cols-2">
          {fields(ACCESS)}
          <PublicField editor={editor} />
          <SettingFlag setting={KEEP_PATH} editor={editor} />
        </Section>
      )}
      {editor.current.get("runtime") !== "static" && <VolumesSection app={app} editor={editor} />}
      <Section title="Resources" description="Of each replica.">
        {fields(RESOURCES)}
      </Section>
      {!isWorker && (
        <Section title="Health check" description="A replica gets requests only while it passes the check.">
          {fields(app.kind === "web" ? [HEALTH_PATH, ...HEALTH] : HEALTH)}
        </Section>
      )}
      <Section title="Autoscaling">
        <Checkbox
          label="Choose the number of replicas by load"
          hint={isOn && "Set at least one target."}
          className="sm:col-span-3"
          checked={isOn}
          disabled={editor.isLocked}
          onChange={() => editor.edit((draft) => withAutoscaling(draft, editor.current, isOn ? null : initial))}
        />
        {isOn && fields(AUTOSCALE.filter(([key]) => !isWorker || key !== "autoscale.requests"))}
      </Section>
    </>
  );
}

function VolumesSection({ app, editor }: { app: App; editor: Editor }) {
  const running = volumesOf(editor.current.get("volumes") ?? "");
  const initial = app.discards_files ? NO_VOLUMES : textOfVolumes(running);
  const current = new Map(initial ? [["volumes", initial]] : []);
  return (
    <Section
      title="Volumes"
      description="They keep files through restarts and deploys. An app with volumes has one replica."
      className="sm:grid-cols-1"
    >
      <VolumesEditor
        app={app.name}
        value={valueOf(editor.draft, current, "volumes") ?? ""}
        initial={initial}
        isContainer={!!app.container}
        isLocked={editor.isLocked}
        inUse={running.map((volume) => volume.name)}
        onChange={(value) => editor.edit((draft) => withSetting(draft, current, "volumes", value))}
      />
    </Section>
  );
}

function runSettings({ container }: App, isStatic: boolean): Setting[] {
  if (container) return [IMAGE_COMMAND, RELEASE, ...(container.image ? [IMAGE] : [])];
  if (isStatic) return [BUILD, ["root", "Folder to serve", "Empty: the whole source."], PACKAGES];
  return [COMMAND, RELEASE, BUILD, PACKAGES];
}

function Section(props: { title: string; description?: string; className?: string; children: ReactNode }) {
  return (
    <Card>
      <CardHeader title={props.title} description={props.description} />
      <CardContent className={cn("grid gap-4 sm:grid-cols-3", props.className)}>{props.children}</CardContent>
    </Card>
  );
}

function PublicField({ editor: { draft, current, edit, isLocked } }: { editor: Editor }) {
  return (
    <Field label="Outside visitors" hint="Gateways serve only a public app.">
      <Select
        value={valueOf(draft, current, "public") ?? ""}
        disabled={isLocked}
        onChange={({ target: { value } }) => edit((old) => withSetting(old, current, "public", value))}
      >
        <option value="">Only at its public domains</option>
        <option value="true">Public: at all of its URLs</option>
        <option value="false">Private: not even at its domains</option>
      </Select>
    </Field>
  );
}

function SettingFlag({ setting: [key, label, hint], editor }: { setting: Setting; editor: Editor }) {
  const { draft, current, edit } = editor;
  const isOn = valueOf(draft, current, key) === "true";
  const off = current.has(key) ? "false" : null;
  return (
    <Checkbox
      label={label}
      hint={hint}
      checked={isOn}
      disabled={editor.isLocked}
      onChange={() => edit((old) => withSetting(old, current, key, isOn ? off : "true"))}
    />
  );
}

function SettingField({ setting: [key, label, hint, isCommand], editor }: { setting: Setting; editor: Editor }) {
  const { draft, current, edit } = editor;
  const props = {
    value: valueOf(draft, current, key) ?? "",
    readOnly: editor.isLocked,
    className: cn("font-mono read-only:bg-muted", draft.settings.has(key) && "border-accent bg-accent-soft"),
    onChange: ({ target: { value } }: { target: { value: string } }) =>
      edit((old) => withSetting(old, current, key, value)),
  };
  // An input would drop the line breaks of a script.
  return (
    <Field label={label} hint={hint}>
      {isCommand ? <Textarea rows={props.value.includes("\n") ? 4 : 1} {...props} /> : <Input {...props} />}
    </Field>
  );
}
