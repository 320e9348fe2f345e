import { Boxes, Play, RotateCw, Scaling, Square } from "lucide-react";
import { type ComponentType, type ReactNode, useState } from "react";
import { Link, Redirect } from "wouter";

import type { ApiError } from "@/api/errors";
import type { Loaded } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Page, TabLinks } from "@/components/Page";
import { Empty, Loading, ProblemAlert } from "@/components/states";
import { Code, Sentence, Sentences } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Card } from "@/components/ui/card";
import { plural } from "@/lib/format";
import { onDemand } from "@/lib/onDemand";
import { useLive } from "@/live/topics";
import { DeployButton } from "@/screens/apps/AppsScreen";
import { DomainsTab } from "@/screens/apps/DomainsTab";
import { MetricsTab } from "@/screens/apps/MetricsTab";
import { hasNetwork, NetworkTab } from "@/screens/apps/NetworkTab";
import { AppLink, AppStateBadge, ProjectLink, projectOf, useAppUrls } from "@/screens/apps/parts";
import { ReleasesTab } from "@/screens/apps/ReleasesTab";
import { ReplicasTab } from "@/screens/apps/ReplicasTab";
import { RestartDialog } from "@/screens/apps/RestartDialog";
import { ScaleDialog } from "@/screens/apps/ScaleDialog";
import { ChangesBar } from "@/screens/apps/settings/ChangesBar";
import { StartDialog, StopDialog } from "@/screens/apps/StopDialogs";
import { InstalledNote } from "@/screens/catalog/InstalledNote";
import { useHistory } from "@/screens/history/data";
import { HistoryCard, HistoryNotices } from "@/screens/history/parts";
import { LogViewer } from "@/screens/logs/LogViewer";
import { isRunning, useShownChange } from "@/screens/projects/changes";
import type { App, AppHistory } from "@sdk/schema";

const SettingsTab = onDemand(async () => (await import("@/screens/apps/settings/SettingsTab")).SettingsTab);
const VariablesTab = onDemand(async () => (await import("@/screens/apps/settings/VariablesTab")).VariablesTab);
const VolumesTab = onDemand(async () => (await import("@/screens/apps/VolumesTab")).VolumesTab);
const TerminalTab = onDemand(async () => (await import("@/screens/apps/terminal/TerminalTab")).TerminalTab);

const PARENT = { label: "Apps", href: "/apps" };
const AUTOSCALED = "This app scales by itself. Its limits are in the Settings tab.";
const UNCONFIRMED = "First keep, change or remove each secret of this clone.";

interface Tab {
  path?: string;
  label: string;
  Content: ComponentType<{ app: App; history: Loaded<AppHistory> }>;
  isFor?: (app: App) => boolean;
}

const TABS: Tab[] = [
  { label: "Metrics", Content: MetricsTab },
  { path: "replicas", label: "Replicas", Content: ReplicasTab },
  { path: "logs", label: "Logs", Content: ({ app }) => <LogViewer app={app.name} /> },
  { path: "releases", label: "Releases", Content: ReleasesTab },
  { path: "history", label: "History", Content: HistoryCard },
  { path: "variables", label: "Variables", Content: VariablesTab },
  { path: "terminal", label: "Terminal", Content: TerminalTab },
  { path: "volumes", label: "Volumes", Content: VolumesTab, isFor: (app) => app.volumes !== undefined },
  { path: "network", label: "Network", Content: NetworkTab, isFor: hasNetwork },
  { path: "domains", label: "Domains", Content: DomainsTab, isFor: (app) => app.kind !== "service" },
  { path: "settings", label: "Settings", Content: SettingsTab },
];

export function AppScreen({ params }: { params: { name: string; tab?: string } }) {
  const { data: app, error } = useLive("app", { name: params.name });
  const history = useHistory(app?.name, params.tab === "history");
  // A checkpoint covers all apps of a project, so its changes have the project's name.
  const group = history.data?.name ?? params.name;
  const change = useShownChange(group);
  const notices = <HistoryNotices name={group} change={change} history={history} />;
  if (app) return <LoadedApp key={app.name} app={app} tab={params.tab} history={history} notices={notices} />;
  return (
    <Page title={params.name} parent={PARENT}>
      {notices}
      {!isRunning(change) && (
        <Card>{error ? <Unavailable name={params.name} error={error} /> : <Loading rows={5} />}</Card>
      )}
    </Page>
  );
}

function Unavailable({ name, error }: { name: string; error: ApiError }) {
  if (error.problem.status !== 404) return <ProblemAlert error={error} className="m-4" />;
  return (
    <Empty
      icon={Boxes}
      title={`There is no app named ${name}`}
      description="If it was removed, you can restore it under Apps."
    >
      <Link href="/apps" className="link">
        See all apps
      </Link>
    </Empty>
  );
}

interface LoadedAppProps {
  app: App;
  tab: string | undefined;
  history: Loaded<AppHistory>;
  notices: ReactNode;
}

function LoadedApp({ app, tab, history, notices }: LoadedAppProps) {
  const [dialog, setDialog] = useState<"scale" | "restart" | "stop" | "start">();
  const close = () => setDialog(undefined);
  const [url] = useAppUrls(app.urls);
  const project = projectOf(app);
  const base = `/apps/${app.name}`;
  const tabs = TABS.filter(({ isFor }) => isFor?.(app) ?? true);
  const Content = tabs.find((each) => each.path === tab)?.Content;
  if (!Content) return <Redirect to={base} replace />;
  return (
    <Page
      title={app.name}
      parent={PARENT}
      badge={<AppStateBadge app={app} />}
      description={
        <div className="flex flex-wrap gap-x-4">
          <span data-healthy={app.healthy}>
            {app.idle ? "Scaled to zero" : `${app.healthy} of ${plural(app.replicas, "replica")} healthy`}
            {app.asleep > 0 && `, ${app.asleep} asleep`}
          </span>
          <span>Release {app.release}</span>
          {app.container?.image && <span className="font-mono wrap-anywhere">{app.container.image}</span>}
          {project && <ProjectLink name={project}>Project {project}</ProjectLink>}
          {url && <AppLink url={url} />}
          {app.service && (
            <span>
              Private service at <Code>{app.service}</Code>
            </span>
          )}
          {app.access && (
            <span data-access className="basis-full wrap-anywhere">
              <Sentence text={app.access} />
            </span>
          )}
        </div>
      }
      actions={
        <>
          <ActionButton
            scope="deploy"
            variant="outline"
            blockedBy={app.autoscale ? AUTOSCALED : undefined}
            onClick={() => setDialog("scale")}
          >
            <Scaling /> Scale
          </ActionButton>
          {!app.stopped && (
            <ActionButton scope="deploy" variant="outline" onClick={() => setDialog("restart")}>
              <RotateCw /> Restart
            </ActionButton>
          )}
          <ActionButton
            scope="deploy"
            variant="outline"
            blockedBy={app.stopped && history.data?.unconfirmed.length ? UNCONFIRMED : undefined}
            onClick={() => setDialog(app.stopped ? "start" : "stop")}
          >
            {app.stopped ? <Play /> : <Square />} {app.stopped ? "Start" : "Stop"}
          </ActionButton>
          <DeployButton app={app.name} />
        </>
      }
    >
      {notices}
      <Problems app={app} />
      <InstalledNote app={app} />
      <TabLinks
        label={`Sections of ${app.name}`}
        tabs={tabs.map(({ path, label }) => ({ label, href: path ? `${base}/${path}` : base }))}
      />
      <Content app={app} history={history} />
      <ChangesBar app={app.name} />
      {dialog === "stop" && <StopDialog app={app} onClose={close} />}
      {dialog === "start" && <StartDialog app={app} onClose={close} />}
      {dialog === "scale" && <ScaleDialog app={app} onClose={close} />}
      {dialog === "restart" && <RestartDialog app={app} onClose={close} />}
    </Page>
  );
}

function Problems({ app }: { app: App }) {
  // After an automatic rollback, the reason is about a newer release than the current one.
  const isRolledBack = app.releases.some(({ release }) => release > app.release);
  const mentionsFailure = app.reason.includes("failed");
  const logs = (
    <Link href={`/apps/${app.name}/logs`} className="link underline">
      See the logs
    </Link>
  );
  return (
    <>
      {app.reason && (
        <Alert
          tone={app.state === "failed" ? "danger" : mentionsFailure ? "warning" : "accent"}
          action={mentionsFailure && logs}
        >
          {isRolledBack && `Release ${app.release} is current again: `}
          <Sentence text={app.reason} />
        </Alert>
      )}
      {app.warnings.length > 0 && (
        <Alert tone="warning">
          <Sentences texts={app.warnings} />
        </Alert>
      )}
    </>
  );
}
