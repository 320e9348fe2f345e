import { Circle, CircleCheck, CircleHelp, CircleX, LoaderCircle } from "lucide-react";
import { useLayoutEffect, useRef } from "react";
import { Link } from "wouter";

import { ActionButton } from "@/components/actions";
import { Command, CopyButton } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Progress } from "@/components/ui/progress";
import { cn } from "@/lib/cn";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { AppLink, useAppUrls } from "@/screens/apps/parts";

import { needsSaving } from "../commands";
import { canCancel, type Review } from "../machine";
import { isDeployed, type Result, type Run, type Stage } from "../run";
import { chooseSettings, dispatch, planDeploy, stopDeploy, useWizard } from "../store";
import { SaveManifestButton, Warnings } from "./parts";

const STAGES: [Stage, string][] = [
  ["packing", "Pack the files"],
  ["uploading", "Upload the source"],
  ["secrets", "Store the secrets"],
  ["rollout", "Build and start the release"],
];

export function RunStep({ review, run }: { review: Review; run: Run }) {
  const { result } = run;
  const { name } = review;
  return (
    <>
      {run.lostNode && (
        <Alert tone="warning" title={`The connection to ${run.lostNode} was lost during the deploy`}>
          <p>
            The deploy continues if that node is running, and a release that was created continues without it. The rest
            of the progress comes from the next node, and further build output is in the app's logs.
          </p>
        </Alert>
      )}
      {result &&
        (isDeployed(result) ? (
          <Success name={name} run={run} result={result} />
        ) : (
          <Failure name={name} run={run} result={result} />
        ))}
      <Warnings texts={result?.warnings ?? []} />
      <ProgressCard
        name={name}
        run={run}
        hasFiles={review.selection.files.length > 0}
        hasSecrets={review.secrets.shared.length + review.secrets.own.length > 0}
      />
    </>
  );
}

interface StagesProps {
  run: Run;
  hasFiles: boolean;
  hasSecrets?: boolean;
}

export function ProgressCard({ name, ...stages }: StagesProps & { name: string }) {
  const state = useWizard();
  const { run } = stages;
  const { result } = run;
  return (
    <Card>
      <CardHeader
        title={result ? "Progress" : `Deploying ${name}`}
        description={!result && "You can leave this screen; the deploy continues."}
      >
        {!result && (canCancel(state) || run.release !== null || run.lostNode) && (
          <Button variant="outline" size="sm" onClick={stopDeploy}>
            {canCancel(state) ? "Cancel" : "Stop following"}
          </Button>
        )}
      </CardHeader>
      <CardContent className="flex flex-col gap-3">
        <Stages {...stages} />
        <Output label={stages.hasFiles ? "Build output" : "Output"} run={run} />
      </CardContent>
    </Card>
  );
}

function Stages({ run, hasFiles, hasSecrets }: StagesProps) {
  const position = STAGES.findIndex(([stage]) => stage === run.stage);
  const outcome = run.result?.outcome;
  return (
    <ol aria-label="Progress" className="space-y-2.5">
      {STAGES.map(([stage, label], index) => {
        if (stage === "secrets" ? !hasSecrets : stage !== "rollout" && !hasFiles) return null;
        const isActive = index === position && !outcome;
        return (
          <li key={stage} className="flex items-start gap-2.5">
            <StageIcon state={index < position ? "healthy" : index > position ? "waiting" : (outcome ?? "active")} />
            <div className="min-w-0 flex-1 space-y-1">
              <p className={cn(index > position && "text-muted-foreground", isActive && "font-medium")}>
                {hasFiles ? label : label.replace("Build", "Pull")}
              </p>
              {isActive && index < 2 && <Progress label={label} percent={run.percent} />}
              {isActive && (
                <p
                  role={stage === "rollout" ? "status" : undefined}
                  className="text-[13px] wrap-anywhere text-muted-foreground"
                >
                  <Sentence text={run.status} />
                </p>
              )}
            </div>
          </li>
        );
      })}
    </ol>
  );
}

export function StageIcon({ state }: { state: Result["outcome"] | "waiting" | "active" }) {
  const size = "mt-0.5 size-4 shrink-0";
  if (state === "waiting") return <Circle aria-label="Waiting" className={cn(size, "text-input")} />;
  if (state === "active") return <LoaderCircle aria-label="Running" className={cn(size, "animate-spin text-accent")} />;
  if (state === "healthy" || state === "stopped")
    return <CircleCheck aria-label="Done" className={cn(size, "text-success")} />;
  if (state === "unknown") return <CircleHelp aria-label="Unknown" className={cn(size, "text-warning")} />;
  return <CircleX aria-label="Failed" className={cn(size, "text-danger")} />;
}

interface OutcomeProps {
  name: string;
  run: Run;
  result: Result;
}

function Success({ name, run, result }: OutcomeProps) {
  const { project, draft, error } = useWizard();
  const others = draft?.process ? [] : (draft?.detection?.processes.slice(1) ?? []);
  const [url, ...otherUrls] = useAppUrls(result.urls);
  return (
    <Card>
      <CardContent className="flex flex-col gap-4">
        <Alert tone="success" title={`${name} is deployed`}>
          {result.outcome === "stopped" ? (
            <p>
              <Sentence text={result.text} />
            </p>
          ) : (
            <p>
              Release {run.release} is running.{!url && " It has no URL; its output is in the logs."}
            </p>
          )}
        </Alert>
        {url && (
          <div className="space-y-1">
            <div className="flex items-center gap-1">
              <span className="min-w-0 text-base font-medium">
                <AppLink url={url} />
              </span>
              <CopyButton text={url.href} label="Copy URL" />
            </div>
            {otherUrls.map((other) => (
              <p key={other.href} className="text-[13px] text-muted-foreground [&_a]:underline">
                Also at <AppLink url={other} />
                {other.href.endsWith(`/apps/${name}/`) && ", where links that start with / break"}
              </p>
            ))}
          </div>
        )}
        {result.access && (
          <p className="text-[13px] text-muted-foreground">
            <Sentence text={result.access} />
          </p>
        )}
        <ProblemAlert error={error} />
        <div className="flex flex-wrap gap-2">
          <Button asChild size="sm">
            <Link href={`/apps/${name}`}>View the app</Link>
          </Button>
          {project && draft && (!draft.path || needsSaving(project, draft)) && (
            <SaveManifestButton project={project} draft={draft} />
          )}
          {others.map((process) => (
            <Button
              key={process}
              variant="outline"
              size="sm"
              onClick={() => void chooseSettings(null, process, `${name}-${process.replaceAll("_", "-")}`)}
            >
              Deploy the {process} process
            </Button>
          ))}
        </div>
      </CardContent>
    </Card>
  );
}

function Failure({ name, run, result }: OutcomeProps) {
  const { busy, error } = useWizard();
  const isUnknown = result.outcome === "unknown";
  return (
    <Card>
      <CardContent className="flex flex-col gap-4">
        {result.error ? (
          <ProblemAlert error={result.error} />
        ) : (
          <Alert
            tone={isUnknown ? "warning" : "danger"}
            title={isUnknown ? `The outcome for ${name} is not known` : `The deploy of ${name} failed`}
          >
            <p>
              <Sentence text={result.text} />
            </p>
          </Alert>
        )}
        {result.log.length > 0 && <Lines label="Last log lines" lines={result.log} />}
        <ProblemAlert error={error} />
        <div className="flex flex-wrap gap-2">
          <Button size="sm" onClick={() => dispatch({ type: "back", step: "settings" })}>
            Edit the settings
          </Button>
          <Button variant="outline" size="sm" onClick={() => dispatch({ type: "back", step: "source" })}>
            Choose the source again
          </Button>
          <ActionButton scope="deploy" variant="outline" size="sm" busy={busy} onClick={() => void planDeploy()}>
            Try again
          </ActionButton>
          {run.release !== null && (
            <Button asChild variant="outline" size="sm">
              <Link href={`/apps/${name}`}>View the app</Link>
            </Button>
          )}
        </div>
        {run.release !== null && <Command text={command("apps", "logs", name)} />}
      </CardContent>
    </Card>
  );
}

/** A run's output; nothing if it has none. */
export function Output({ label, run: { output, droppedLines } }: { label: string; run: Run }) {
  if (output.length === 0) return null;
  const lines = droppedLines ? [`(${plural(droppedLines, "earlier line")} not shown)`, ...output] : output;
  return <Lines label={label} lines={lines} />;
}

/** Lines of output. The view stays at the end unless the user has scrolled up. */
export function Lines({ label, lines }: { label: string; lines: string[] }) {
  const element = useRef<HTMLPreElement>(null);
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (isAtEnd.current && element.current) element.current.scrollTop = element.current.scrollHeight;
  }, [lines]);
  return (
    <div>
      <h3 className="mb-1.5 font-medium">{label}</h3>
      <pre
        ref={element}
        role="group"
        aria-label={label}
        tabIndex={0}
        onScroll={({ currentTarget: box }) =>
          (isAtEnd.current = box.scrollHeight - box.scrollTop - box.clientHeight < 24)
        }
        className="max-h-80 overflow-y-auto rounded-lg bg-muted px-3 py-2 font-mono text-xs leading-5 wrap-anywhere whitespace-pre-wrap"
      >
        {lines.join("\n")}
      </pre>
    </div>
  );
}
