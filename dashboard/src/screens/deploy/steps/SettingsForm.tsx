import type { InputHTMLAttributes } from "react";

import { Sentence } from "@/components/text";
import { Checkbox, Field, Input, Select, Textarea } from "@/components/ui/input";
import { VolumesEditor } from "@/screens/apps/settings/VolumesEditor";
import { isContainer } from "@sdk/source/containers";
import { type Edits, isOff, type Manifest, readManifest } from "@sdk/source/manifest";

import type { Draft } from "../machine";
import { dispatch } from "../store";
import { Disclosure } from "./parts";

type AppType = "web" | "worker" | "service" | "static";

/** The edits that make an app of each type. They remove the keys that the node refuses for it. */
const TYPES: Record<AppType, { label: string; hint?: string; edits: Edits }> = {
  web: { label: "Web service", edits: { kind: "", runtime: "", root: "", spa: "" } },
  worker: {
    label: "Worker",
    hint: "A worker has no port and no URL.",
    edits: { kind: "worker", runtime: "", root: "", spa: "", public: "", "health.path": "", port: "" },
  },
  service: {
    label: "Private service",
    hint: "It has no URL; only other apps connect to it.",
    edits: { kind: "service", runtime: "", root: "", spa: "", sticky: "" },
  },
  static: { label: "Static site", edits: { kind: "", runtime: "static", command: "" } },
};

interface SettingsFormProps {
  manifest: Manifest;
  draft: Draft;
  /** The scale of the app that this deploy replaces. */
  replicasNow: number | undefined;
}

function edit(edits: Edits): void {
  dispatch({ type: "edited", edits });
}

export function SettingsForm({ manifest, draft, replicasNow }: SettingsFormProps) {
  const kind = manifest.value("kind");
  const type =
    manifest.value("runtime") === "static" ? "static" : kind === "worker" || kind === "service" ? kind : "web";
  const written = readManifest(draft.base);
  const hasImage = isContainer(written);

  /** Return why detection chose a value, as long as the user has not changed it. */
  const reason = (key: string) => {
    const isDetected = draft.base === draft.original && draft.edits[key] === undefined;
    const text =
      isDetected && draft.detection?.choices.find((choice) => choice.key === key.replace(".memory", ""))?.reason;
    return text ? <Sentence text={`Detected: ${text}`} /> : undefined;
  };
  const field = (key: string, label: string, hint: string, props: InputHTMLAttributes<HTMLElement> = {}) => {
    const value = manifest.value(key);
    const { className, ...rest } = props;
    const Control = written?.value(key).includes("\n") ? Textarea : Input;
    return (
      <Field label={label} hint={reason(key) ?? hint} className={className}>
        <Control
          {...rest}
          className="font-mono"
          value={value}
          onChange={(event) => edit({ [key]: event.target.value })}
        />
      </Field>
    );
  };
  const changeType = (next: AppType) => {
    // A key that the other type removed comes back.
    const restored = Object.keys(TYPES[type].edits).map((key) => [key, written?.value(key) ?? ""] as const);
    const emptied = restored.filter(([key]) => manifest.value(key) === "");
    edit({ ...Object.fromEntries(emptied), ...TYPES[next].edits });
  };
  const database = manifest.value("database");
  const sharedWith = [database, written?.value("database") ?? ""].find(
    (value) => !isOff(value) && !/^(true|yes|on)$/i.test(value),
  );
  const wide = { className: "sm:col-span-2" };
  const replicasHint =
    replicasNow === undefined
      ? "Copies of the app, spread over the nodes."
      : `Leave empty to keep the current ${replicasNow}.`;
  const isAutoscaled = !!written?.value("autoscale.max") && !written.value("replicas");

  return (
    <>
      <div className="grid gap-4 sm:grid-cols-2">
        {field("name", "Name", "Lowercase letters, digits and hyphens.")}
        <Field label="Type" hint={reason("runtime") ?? reason("kind") ?? TYPES[type].hint}>
          <Select value={type} onChange={(event) => changeType(event.target.value as AppType)}>
            {Object.entries(TYPES)
              .filter(([value]) => !hasImage || value !== "static")
              .map(([value, { label }]) => (
                <option key={value} value={value}>
                  {label}
                </option>
              ))}
          </Select>
        </Field>
        {type === "static"
          ? field("root", "Folder to serve", "The whole source if empty.", { ...wide, placeholder: "." })
          : field(
              "command",
              "Start command",
              hasImage
                ? "Leave empty to use the image's."
                : type !== "worker"
                  ? "It must listen on $PORT."
                  : "It is restarted whenever it exits.",
              wide,
            )}
        {draft.path && written?.has("image") && field("image", "Image", "Such as nginx:1.27.")}
        {hasImage ? (
          type !== "worker" &&
          field("port", "Port", "By default the one that the image exposes, or else 8080.", { inputMode: "numeric" })
        ) : (
          <>
            {field("install", "Install packages from", "requirements.txt, pyproject.toml or package.json.")}
            {field("build", "Build command", "Optional. It runs after the install.")}
          </>
        )}
        {isAutoscaled ? (
          <Field label="Replicas" hint="The app scales by itself. Edit autoscale as YAML.">
            <Input readOnly value={`${manifest.value("autoscale.min") || 1} to ${manifest.value("autoscale.max")}`} />
          </Field>
        ) : (
          field("replicas", "Replicas", replicasHint, { inputMode: "numeric", placeholder: String(replicasNow ?? 1) })
        )}
        {field("resources.memory", "Memory", "The limit for each replica, such as 512Mi.", {
          placeholder: "No limit",
        })}
      </div>
      {type === "static" ? (
        <Checkbox
          label="Single-page app"
          hint={reason("spa") ?? "Answer unknown paths with index.html."}
          checked={!isOff(manifest.value("spa"))}
          onChange={(event) => edit({ spa: event.target.checked ? "true" : "" })}
        />
      ) : (
        <Checkbox
          label={sharedWith ? `Share the SQL database of ${sharedWith}` : "Built-in SQL database"}
          hint={reason("database") ?? "The app gets its address in DATABASE_URL."}
          checked={!isOff(database)}
          onChange={(event) => edit({ database: event.target.checked ? (sharedWith ?? "true") : "" })}
        />
      )}
      {type !== "static" && (
        <div role="group" aria-label="Data in files" className="flex flex-col gap-2">
          <div>
            <p className="font-medium">Data in files</p>
            <p className="text-[13px] text-muted-foreground">
              File databases and upload folders that the source shows get their volumes. The review lists them.
            </p>
          </div>
          <VolumesEditor
            app={manifest.value("name")}
            value={manifest.mapping("volumes")}
            initial={written?.mapping("volumes") ?? ""}
            isContainer={hasImage}
            onChange={(volumes) => edit({ volumes })}
          />
        </div>
      )}
      <Disclosure summary="More settings" open={!!written?.value("release_command")}>
        <div className="grid gap-4 pt-1 sm:grid-cols-2">
          {field(
            "release_command",
            "Release command",
            "It runs once before the rollout, for example to migrate.",
            wide,
          )}
          {type !== "worker" &&
            field("health.path", "Health check path", "Without one, an open port counts as healthy.")}
          {type === "service" &&
            !hasImage &&
            field("port", "Port", "The port that other apps connect to.", { inputMode: "numeric", placeholder: "80" })}
          {!draft.wish?.image && field("source", "Source folder", "Relative to the manifest.", { placeholder: "." })}
          {field("resources.cpu", "CPU", "The share of a busy node for each replica, in cores.", {
            inputMode: "decimal",
            placeholder: "0.25",
          })}
          {field("resources.disk", "Disk", "The limit for each replica.", { placeholder: "512Mi" })}
        </div>
        <p className="mt-3 text-[13px] text-muted-foreground">
          Edit variables, domains, cron jobs and the other keys as YAML.
        </p>
      </Disclosure>
    </>
  );
}
