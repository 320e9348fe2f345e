/** The review and the progress of a compose project's deploy. */

import { Rocket } from "lucide-react";
import type { SubmitEvent } from "react";
import { Link } from "wouter";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge, type Tone } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Checkbox, Field, Input, Select, Textarea } from "@/components/ui/input";
import { reuseQuestion } from "@/screens/apps/kept";
import { AppLink, ProjectLink, useAppUrls } from "@/screens/apps/parts";
import type { PlannedService, ProjectFolder, ServiceResult } from "@sdk/schema";

import { composeCommand } from "../commands";
import { canStart, type Compose, type ComposeOptions } from "../machine";
import type { Run } from "../run";
import type { Project } from "../source/project";
import { dispatch, planProject, startDeploy, useWizard } from "../store";
import { FileLists, filesSummary } from "./FileLists";
import { Disclosure, SourceKinds, StepFooter, Warnings } from "./parts";
import { ProgressCard } from "./RunStep";

const TONES: Partial<Record<ServiceResult["state"], Tone>> = {
  healthy: "success",
  completed: "success",
  failed: "danger",
  "rolled-back": "danger",
  skipped: "warning",
};

export function ComposeReview({ project, compose: { options, planned } }: { project: Project; compose: Compose }) {
  const state = useWizard();
  const change = (more: Partial<ComposeOptions>) =>
    dispatch({ type: "composed", compose: { options: { ...options, ...more } } });
  const answer = (more: Partial<ComposeOptions>) => void planProject({ ...options, ...more });
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (!planned) answer({});
  };
  const text = (key: "name" | "profiles" | "variables" | "without") => ({
    className: "font-mono",
    value: options[key] ?? "",
    onChange: (event: { target: { value: string } }) => change({ [key]: event.target.value }),
  });
  const plan = planned?.plan;
  const reuse = plan && reuseQuestion(plan.project, plan.kept);
  return (
    <form onSubmit={submit} className="flex flex-col gap-4">
      <Card>
        <CardHeader title="Compose project" description="Each service becomes an app." />
        <CardContent className="grid gap-4 sm:grid-cols-2">
          <SourceKinds project={project} value={options.file} />
          <Field label="Project name" hint="By default the file's, or else the folder's.">
            <Input {...text("name")} placeholder={plan?.project} />
          </Field>
          <Field label="Profiles" hint="Optional, separated by commas.">
            <Input {...text("profiles")} />
          </Field>
          <Field label="Variables" hint="NAME=value lines, which override .env." className="sm:col-span-2">
            <Textarea {...text("variables")} rows={2} spellCheck={false} />
          </Field>
          {(state.error?.code === "compose.invalid" || options.without !== undefined) && (
            <Field
              label="Deploy without"
              hint="Paste the keys that the error names after --without. A label that is left out protects nothing."
              className="sm:col-span-2"
            >
              <Textarea {...text("without")} rows={2} spellCheck={false} />
            </Field>
          )}
        </CardContent>
      </Card>
      <ProblemAlert error={state.error} />
      {planned && plan && (
        <>
          <Warnings texts={plan.notes} />
          <Card>
            <CardHeader title={`Plan for ${plan.project}`} description="Nothing has changed yet." />
            <CardContent className="flex flex-col gap-4">
              <ul aria-label="Services" className="space-y-3">
                {plan.services.map((service) => (
                  <Planned key={service.app} service={service} />
                ))}
              </ul>
              {plan.folders.map((folder) => (
                <FolderQuestion
                  key={folder.path}
                  folder={folder}
                  onAnswer={(choice) => answer({ folders: { ...options.folders, [folder.path]: choice } })}
                />
              ))}
              {plan.services.some((service) => service.exists) && (
                <Checkbox
                  label="Pull newer images"
                  hint="Otherwise each service keeps its image, even if the tag has moved."
                  checked={!!options.pull}
                  onChange={(event) => answer({ pull: event.target.checked })}
                />
              )}
              {reuse && (
                <Checkbox
                  label={reuse.label}
                  hint={reuse.reason}
                  checked={state.accepted.includes(reuse.label)}
                  onChange={(event) =>
                    dispatch({ type: "accepted", label: reuse.label, isAccepted: event.target.checked })
                  }
                />
              )}
              {plan.orphans.length > 0 && (
                <Checkbox
                  label={`Remove ${plan.orphans.join(", ")}`}
                  hint="The file no longer has them. Their volumes stay."
                  checked={options.prune}
                  onChange={(event) => answer({ prune: event.target.checked })}
                />
              )}
              <Command text={composeCommand(project, options)} />
            </CardContent>
          </Card>
          {planned.selection.files.length > 0 && (
            <Card>
              <CardHeader title="Files" description={filesSummary(planned.selection)} />
              <CardContent className="flex flex-col gap-3">
                <FileLists project={project} selection={planned.selection} />
                {planned.selection.envFiles.length > 0 && (
                  <Checkbox
                    label={`Also upload ${planned.selection.envFiles.join(", ")}`}
                    checked={options.includeEnvFiles}
                    onChange={(event) => answer({ includeEnvFiles: event.target.checked })}
                  />
                )}
              </CardContent>
            </Card>
          )}
        </>
      )}
      <StepFooter back="source">
        {plan ? (
          <ActionButton scope="deploy" disabled={!canStart(state)} onClick={() => void startDeploy()}>
            <Rocket aria-hidden />
            {plan.services.some((service) => service.exists) ? "Update" : "Deploy"} {plan.project}
          </ActionButton>
        ) : (
          <ActionButton type="submit" scope="deploy" needsQuorum={false} busy={state.busy}>
            Show the plan
          </ActionButton>
        )}
      </StepFooter>
    </form>
  );
}

function FolderQuestion({ folder, onAnswer }: { folder: ProjectFolder; onAnswer: (choice: string) => void }) {
  const { path, choice, empty_volume: volume } = folder;
  const services = folder.services.join(", ");
  const label = volume ? `Start without the content of ${path}?` : `What does ${path} hold?`;
  const hint = volume
    ? `${services} would get the new volume ${volume}. To keep the content, import that volume first.`
    : `${services} can write to it.`;
  return (
    <Field label={label} hint={hint}>
      <Select value={choice ?? ""} onChange={(event) => onAnswer(event.target.value)}>
        <option value="" disabled />
        {volume ? (
          <option value="empty">Start with an empty volume</option>
        ) : (
          <>
            <option value="import">Data: import it into a volume once</option>
            <option value="ship">Code: send it with each deploy, and discard writes</option>
          </>
        )}
      </Select>
    </Field>
  );
}

function Planned({ service }: { service: PlannedService }) {
  const facts = Object.entries({
    After: service.after,
    Ports: service.ports.map(({ port, app_port, protocol }) => `${port}:${app_port}${protocol ? "/udp" : ""}`),
    Volumes: service.volumes,
    Secrets: service.secrets,
  }).flatMap(([title, values]) => (values.length > 0 ? `${title}: ${values.join(", ")}.` : []));
  const summary = (
    <>
      {service.app}
      <Badge tone={service.exists ? "warning" : "success"}>{service.exists ? "Existing app" : "New app"}</Badge>
      {service.completes && <Badge>Runs once</Badge>}
    </>
  );
  return (
    <li className="wrap-anywhere">
      <Disclosure summary={summary}>
        <pre className="rounded-lg bg-muted px-3 py-2 font-mono text-xs whitespace-pre-wrap">{service.manifest}</pre>
      </Disclosure>
      <p className="pl-5 text-[13px] text-muted-foreground">{facts.join(" ")}</p>
    </li>
  );
}

export function ComposeRun({ compose: { options, planned }, run }: { compose: Compose; run: Run }) {
  const { result } = run;
  const name = planned?.plan.project ?? "";
  const isHealthy = result?.outcome === "healthy";
  const rows = result?.services ?? planned?.plan.services ?? [];
  return (
    <>
      <ProblemAlert error={result?.error} />
      {result && !result.error && (
        <Alert tone={isHealthy ? "success" : "danger"} title={`${name} is ${isHealthy ? "" : "not fully "}deployed`}>
          {!isHealthy && <Sentence text={result.text} />}
        </Alert>
      )}
      <Warnings texts={result?.warnings ?? []} />
      <Card>
        <CardHeader title="Services">
          {result?.services?.some((service) => service.release) && (
            <ProjectLink name={name} className="text-[13px] font-medium">
              View the project
            </ProjectLink>
          )}
          {result && !isHealthy && (
            <Button size="sm" onClick={() => void planProject(options)}>
              Review again
            </Button>
          )}
        </CardHeader>
        <CardContent>
          <ul aria-label="Services" className="space-y-2.5">
            {rows.map((row) => (
              <Service key={row.app} row={row} status={run.services?.get(row.service)} />
            ))}
          </ul>
        </CardContent>
      </Card>
      <ProgressCard name={name} run={run} hasFiles={!!planned?.selection.files.length || run.stage !== "rollout"} />
    </>
  );
}

export function Service({ row, status }: { row: PlannedService | ServiceResult; status?: string }) {
  const result = "state" in row ? row : undefined;
  const [url] = useAppUrls(result?.urls ?? []);
  return (
    <li className="flex flex-wrap items-center gap-x-3 wrap-anywhere">
      {result?.release ? (
        <Link href={`/apps/${row.app}`} className="link font-medium">
          {row.app}
        </Link>
      ) : (
        <span className="font-medium">{row.app}</span>
      )}
      {result && <Badge tone={TONES[result.state]}>{result.state === "healthy" ? "running" : result.state}</Badge>}
      {url && <AppLink url={url} />}
      <span className="text-[13px] text-muted-foreground">
        <Sentence text={result ? result.detail : (status ?? "waiting")} />
      </span>
    </li>
  );
}
