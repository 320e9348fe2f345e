import { Boxes, Trash2, Undo2 } from "lucide-react";
import { useState } from "react";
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
import { useHistory } from "@/screens/history/data";
import { HistoryCard, HistoryNotices } from "@/screens/history/parts";
import { isRunning, reasonToWait, useShownChange } from "@/screens/projects/changes";
import { RemoveDialog } from "@/screens/projects/RemoveDialog";
import { RollbackDialog } from "@/screens/projects/RollbackDialog";

type Question = "update" | "remove" | "rollback";

/** A compose project, or a program that was installed from the catalog. */
export function ProjectScreen({ params }: { params: { name: string } }) {
  return <Project key={params.name} name={params.name} />;
}

function Project({ name }: { name: string }) {
  const all = useLive("apps");
  const apps = all.data?.apps.filter((app) => projectOf(app) === name) ?? [];
  const change = useShownChange(name);
  const isBusy = isRunning(change);
  const exists = apps.length > 0;
  const isInstalled = apps.some((app) => app.installation === app.name);
  const { data: installation, error, reload } = useInstallation(isInstalled ? name : undefined, [apps, isBusy]);
  const [question, ask] = useState<Question>();
  const close = () => ask(undefined);
  const history = useHistory(exists ? name : undefined, true);

  const blockedBy = reasonToWait(change);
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
            <ActionButton scope="admin" variant="outline" blockedBy={blockedBy} onClick={() => ask("rollback")}>
              <Undo2 aria-hidden /> Roll back
            </ActionButton>
            <ActionButton scope="deploy" variant="outline" blockedBy={blockedBy} onClick={() => ask("remove")}>
              <Trash2 aria-hidden /> Remove
            </ActionButton>
          </>
        )
      }
    >
      <HistoryNotices name={name} change={change} history={history} />
      {!isBusy && <DeploysCard />}
      <ProblemAlert error={error} onRetry={reload} />
      {installation && !isBusy && (
        <>
          <UpdateOffer installation={installation} onReview={() => ask("update")} />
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
      {exists && <HistoryCard history={history} />}
      {exists && <Command text={command(isInstalled ? "catalog" : "projects", "show", name)} />}
      {question === "update" && <UpdateDialog name={name} onClose={close} />}
      {question === "rollback" && <RollbackDialog kind="rollback" name={name} checkpoint={undefined} onClose={close} />}
      {question === "remove" && <RemoveDialog project={name} apps={apps.map((app) => app.name)} onClose={close} />}
    </Page>
  );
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
