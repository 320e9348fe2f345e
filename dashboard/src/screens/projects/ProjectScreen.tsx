import { Boxes, Trash2, Undo2 } from "lucide-react";
import { useEffect, useRef, useState } from "react";
import { Link } from "wouter";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Page } from "@/components/Page";
import { Empty, Loadable, ProblemAlert } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { AppsTable } from "@/screens/apps/AppsScreen";
import { DeploysCard } from "@/screens/apps/DeploysCard";
import { projectOf } from "@/screens/apps/parts";
import { useInstallation } from "@/screens/catalog/data";
import { SignInCard } from "@/screens/catalog/SignInCard";
import { UpdateDialog, UpdateOffer } from "@/screens/catalog/UpdateDialog";
import { ChangeOutcome, ChangeProgress } from "@/screens/projects/ChangeCard";
import { dismiss, isRunning, useChanges } from "@/screens/projects/changes";
import { RemoveDialog } from "@/screens/projects/RemoveDialog";
import { RollbackDialog } from "@/screens/projects/RollbackDialog";

type Question = { about: "update" | "remove" } | { about: "rollback"; checkpoint?: number };

/** A compose project, or a program that was installed from the catalog. */
export function ProjectScreen({ params }: { params: { name: string } }) {
  return <Project key={params.name} name={params.name} />;
}

function Project({ name }: { name: string }) {
  const all = useLive("apps");
  const apps = all.data?.apps.filter((app) => projectOf(app) === name) ?? [];
  const change = useChanges((changes) => changes.get(name));
  const result = change?.run.result;
  const isBusy = isRunning(change);
  const exists = apps.length > 0;
  const isInstalled = apps.some((app) => app.installation === app.name);
  const { data: installation, error, reload } = useInstallation(isInstalled ? name : undefined, [apps, isBusy]);
  const [question, ask] = useState<Question>();
  const close = () => ask(undefined);
  const outcome = useFocusWhenLost(isBusy);
  useEffect(() => () => dismissSuccess(name), [name]);

  const blockedBy = isBusy ? `Wait until the ${change?.kind} has ended.` : undefined;
  return (
    <Page
      title={name}
      parent={{ label: "Apps", href: "/apps" }}
      badge={exists && <Badge>Project</Badge>}
      description={
        installation
          ? `${installation.title} ${installation.version}, from ${installation.is_own ? "your own entry" : "the catalog"}`
          : apps.some((app) => app.compose_project) && "Compose project"
      }
      actions={
        exists && (
          <>
            <ActionButton
              scope="admin"
              variant="outline"
              blockedBy={blockedBy}
              onClick={() => ask({ about: "rollback" })}
            >
              <Undo2 aria-hidden /> Roll back
            </ActionButton>
            <ActionButton
              scope="deploy"
              variant="outline"
              blockedBy={blockedBy}
              onClick={() => ask({ about: "remove" })}
            >
              <Trash2 aria-hidden /> Remove
            </ActionButton>
          </>
        )
      }
    >
      {change && (
        <div ref={outcome} role="group" aria-label="Progress" tabIndex={-1} className="grid gap-4 outline-none">
          {result ? (
            <ChangeOutcome
              project={name}
              change={change}
              result={result}
              onRollBack={(checkpoint) => ask({ about: "rollback", checkpoint })}
            />
          ) : (
            <ChangeProgress project={name} change={change} />
          )}
        </div>
      )}
      {!isBusy && <DeploysCard />}
      <ProblemAlert error={error} onRetry={reload} />
      {installation && !isBusy && (
        <>
          <UpdateOffer installation={installation} onReview={() => ask({ about: "update" })} />
          <SignInCard installation={installation} />
        </>
      )}
      {(exists || !change) && (
        <Card>
          {exists && <CardHeader title="Apps" description="Each has its own logs, settings, volumes and domains." />}
          <Loadable state={all}>
            {() => (exists ? <AppsTable apps={apps} inProject /> : <Missing name={name} />)}
          </Loadable>
        </Card>
      )}
      {exists && <Command text={command(isInstalled ? "catalog" : "projects", "show", name)} />}
      {question?.about === "update" && <UpdateDialog name={name} onClose={close} />}
      {question?.about === "rollback" && (
        <RollbackDialog project={name} checkpoint={question.checkpoint} onClose={close} />
      )}
      {question?.about === "remove" && (
        <RemoveDialog project={name} apps={apps.map((app) => app.name)} onClose={close} />
      )}
    </Page>
  );
}

/** A failure stays until it is dismissed, because it has the output and the way back. */
function dismissSuccess(name: string): void {
  if (useChanges.getState().get(name)?.run.result?.outcome === "healthy") dismiss(name);
}

/** Focus an element when a change starts or ends, if that has removed the focused button. */
function useFocusWhenLost(isBusy: boolean) {
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => {
    // A dialog that started the change closes in a later task.
    const timer = setTimeout(() => document.activeElement === document.body && element.current?.focus());
    return () => clearTimeout(timer);
  }, [isBusy]);
  return element;
}

function Missing({ name }: { name: string }) {
  return (
    <Empty
      icon={Boxes}
      title={`There is no project named ${name}`}
      description="It may have been removed, or its install may have failed or not have created an app yet."
    >
      <Link href="/events" className="link">
        See the events
      </Link>
    </Empty>
  );
}
