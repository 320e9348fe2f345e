import { type SubmitEvent, useEffect, useMemo, useRef, useState } from "react";
import { Link } from "wouter";

import type { ApiError } from "@/api/errors";
import { ActionButton } from "@/components/actions";
import { Loadable } from "@/components/states";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Checkbox, Field, Select } from "@/components/ui/input";
import { cn } from "@/lib/cn";
import { plural } from "@/lib/format";
import { useLive } from "@/live/topics";
import { buildOf } from "@sdk/source/containers";
import { readManifest } from "@sdk/source/manifest";

import { warningsOf } from "../drafts";
import { type Draft, textOf } from "../machine";
import type { Project } from "../source/project";
import { chooseSettings, confirmSettings, dispatch, listFiles, useWizard } from "../store";
import { FileLists, filesSummary } from "./FileLists";
import { SaveManifestButton, SourceKinds, StepFooter, Warnings } from "./parts";
import { SettingsForm } from "./SettingsForm";
import { YamlEditor } from "./YamlEditor";

const LIST_DELAY_MS = 300;

export function SettingsStep({ project, draft }: { project: Project; draft: Draft }) {
  const { busy, error, target } = useWizard();
  const text = useMemo(() => textOf(draft), [draft]);
  const manifest = useMemo(() => readManifest(text), [text]);
  const [wantsYaml, setWantsYaml] = useState(!manifest);
  const isYaml = wantsYaml || !manifest;
  const existing = useLive("apps").data?.apps.find((app) => app.name === manifest?.value("name"));

  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void confirmSettings();
  };
  return (
    <form onSubmit={submit} className="flex flex-col gap-4">
      <Card>
        <CardHeader title="Settings" description={describe(draft)}>
          <ViewSwitch isYaml={isYaml} canShowForm={!!manifest} onChange={setWantsYaml} />
          <SaveManifestButton project={project} draft={draft} />
        </CardHeader>
        <CardContent className="flex flex-col gap-4">
          <SourceKinds project={project} value={(!draft.path && buildOf(manifest)?.path) || ""} />
          <Origins project={project} draft={draft} />
          {draft.problem && <NothingDetected problem={draft.problem} />}
          <Warnings texts={warningsOf(draft.detection)} />
          {error && (
            <SettingsError error={error} draft={draft} onShow={isYaml ? undefined : () => setWantsYaml(true)} />
          )}
          {isYaml ? (
            <YamlEditor
              text={text}
              problem={error?.problem}
              onChange={(typed) => {
                setWantsYaml(true);
                dispatch({ type: "typed", text: typed });
              }}
            />
          ) : (
            <SettingsForm manifest={manifest} draft={draft} replicasNow={existing?.replicas} />
          )}
          {existing && (
            <Alert
              tone={existing.name === target ? "accent" : "warning"}
              title={existing.name !== target && `An app named ${existing.name} already exists`}
            >
              <p>
                This deploy replaces release {existing.release} of{" "}
                <Link href={`/apps/${existing.name}`} className="link underline">
                  {existing.name}
                </Link>
                , which has {plural(existing.replicas, "replica")}. Choose another name to create a separate app.
              </p>
            </Alert>
          )}
        </CardContent>
      </Card>
      {project.kind !== "image" && (
        <FilesCard
          project={project}
          source={JSON.stringify([draft.path, manifest?.value("source"), buildOf(manifest), manifest?.keys("files")])}
        />
      )}
      <StepFooter back="source">
        <ActionButton type="submit" scope="deploy" needsQuorum={false} busy={busy}>
          Continue
        </ActionButton>
      </StepFooter>
    </form>
  );
}

function describe({ path, detection, wish }: Draft): string {
  if (path) return `From ${path}. Changes here do not alter the file.`;
  if (wish?.image) return "A node pulls the image, and nothing is uploaded.";
  return detection ? `Detected ${detection.summary}.` : "Enter how to start the app.";
}

function ViewSwitch(props: { isYaml: boolean; canShowForm: boolean; onChange: (isYaml: boolean) => void }) {
  return (
    <div role="group" aria-label="Edit as" className="flex rounded-md bg-muted p-0.5">
      {[false, true].map((isYaml) => (
        <Button
          key={String(isYaml)}
          variant="ghost"
          size="sm"
          aria-pressed={isYaml === props.isYaml}
          disabled={!isYaml && !props.canShowForm}
          className={cn("h-7", isYaml === props.isYaml && "bg-card text-foreground shadow-xs hover:bg-card")}
          onClick={() => props.onChange(isYaml)}
        >
          {isYaml ? "YAML" : "Form"}
        </Button>
      ))}
    </div>
  );
}

/** The choice of a manifest or a process type, if the project has more than one. */
function Origins({ project, draft }: { project: Project; draft: Draft }) {
  const paths = [...project.manifests.keys()];
  const processes = draft.detection?.processes ?? [];
  const hasChoice = paths.some((path) => path !== draft.path) || (paths.length > 0 && draft.path?.includes("/"));
  if (!hasChoice && processes.length < 2) return null;
  const chooseProcess = (process: string) => chooseSettings(null, process === processes[0] ? undefined : process);
  return (
    <div className="grid gap-4 border-b pb-4 sm:grid-cols-2">
      {hasChoice && (
        <Field label="Manifest" hint="Choosing another discards your changes.">
          <Select value={draft.path ?? ""} onChange={(event) => void chooseSettings(event.target.value || null)}>
            {paths.map((path) => (
              <option key={path}>{path}</option>
            ))}
            <option value="">None: detect the app</option>
          </Select>
        </Field>
      )}
      {processes.length > 1 && (
        <Field label="Procfile process" hint="A further process is released together with the main app.">
          <Select value={draft.process ?? processes[0]} onChange={(event) => void chooseProcess(event.target.value)}>
            {processes.map((process) => (
              <option key={process}>{process}</option>
            ))}
          </Select>
        </Field>
      )}
    </div>
  );
}

function NothingDetected({ problem: { problem } }: { problem: ApiError }) {
  // The node's hint for an unknown project is about the CLI and files, and the form makes both unnecessary.
  const hint =
    problem.code === "detect.unknown" ? "Enter a start command below, or choose another source." : problem.hint;
  return (
    <Alert tone="warning" title={<Sentence text={problem.title} />}>
      {[problem.detail, hint].filter(Boolean).map((text) => (
        <p key={text}>
          <Sentence text={text ?? ""} />
        </p>
      ))}
    </Alert>
  );
}

function SettingsError({ error, draft, onShow }: { error: ApiError; draft: Draft; onShow?: () => void }) {
  const { title, detail, hint, line } = error.problem;
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => void element.current?.scrollIntoView({ block: "center" }), [error]);
  const show = line && onShow && (
    <Button variant="outline" size="sm" onClick={onShow}>
      Show line {line}
    </Button>
  );
  return (
    <div ref={element}>
      <Alert
        tone="danger"
        title={<Sentence text={line ? `${draft.path ?? "app.yaml"}, line ${line}: ${title}` : title} />}
        action={show}
      >
        {[detail, hint].filter(Boolean).map((text) => (
          <p key={text}>
            <Sentence text={text ?? ""} />
          </p>
        ))}
      </Alert>
    </div>
  );
}

function FilesCard({ project, source }: { project: Project; source: string }) {
  const { files, includeEnvFiles } = useWizard();
  useEffect(() => {
    const timer = setTimeout(() => void listFiles(), useWizard.getState().files.data ? LIST_DELAY_MS : 0);
    return () => clearTimeout(timer);
  }, [project, source, includeEnvFiles]);
  return (
    <Card>
      <CardHeader title="Files" description={files.data && filesSummary(files.data)} />
      <Loadable state={files} rows={2}>
        {(selection) => (
          <CardContent className="flex flex-col gap-3">
            <FileLists project={project} selection={selection} />
            {selection.envFiles.length > 0 && (
              <Checkbox
                label={`Also upload ${selection.envFiles.join(", ")}`}
                hint="Only if the build needs it and it holds no secrets. The next step can import it as secrets instead."
                className="wrap-anywhere"
                checked={includeEnvFiles}
                onChange={(event) => dispatch({ type: "env-files", include: event.target.checked })}
              />
            )}
          </CardContent>
        )}
      </Loadable>
    </Card>
  );
}
