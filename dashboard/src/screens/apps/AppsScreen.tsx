import { Boxes, Rocket, SearchX, Store } from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Page } from "@/components/Page";
import { Empty, Loadable } from "@/components/states";
import { Sentence } from "@/components/text";
import { Button, type ButtonProps } from "@/components/ui/button";
import { Card } from "@/components/ui/card";
import { Input } from "@/components/ui/input";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { DeploysCard } from "@/screens/apps/DeploysCard";
import { AppLink, AppStateBadge, ProjectLink, projectOf, useAppUrls } from "@/screens/apps/parts";
import { RemovedAppsCard } from "@/screens/apps/RemovedApps";
import { SitesCard } from "@/screens/apps/SitesCard";
import { navigate } from "@/shell/route";
import type { AppSummary } from "@sdk/schema";

/** Shorter lists have no filter. */
const FILTER_FROM = 8;

export function AppsScreen() {
  const apps = useLive("apps");
  return (
    <Page
      title="Apps"
      description="Web apps, workers and private services that run on the mesh."
      actions={<DeployButton />}
    >
      <DeploysCard />
      <Card>
        <Loadable state={apps}>{(data) => (data.apps.length ? <AppsTable apps={data.apps} /> : <NoApps />)}</Loadable>
      </Card>
      <RemovedAppsCard />
      <SitesCard sites={apps.data?.sites ?? []} />
      {!!(apps.data?.apps.length || apps.data?.sites.length) && <Command text={command("apps", "list")} />}
    </Page>
  );
}

/** Open the deploy wizard, for a new app or for a new release of `app`. */
export function DeployButton({
  app,
  label = "Deploy",
  variant,
}: { app?: string; label?: string } & Pick<ButtonProps, "variant">) {
  return (
    <ActionButton scope="deploy" variant={variant} onClick={() => navigate(app ? `/deploy?app=${app}` : "/deploy")}>
      <Rocket /> {label}
    </ActionButton>
  );
}

export function NoApps() {
  return (
    <Empty
      icon={Boxes}
      title="No apps yet"
      description="Install a program from the catalog, or deploy a folder, an archive or an image of your own."
    >
      <Button asChild>
        <Link href="/catalog">
          <Store aria-hidden /> Browse the catalog
        </Link>
      </Button>
      <DeployButton label="Deploy your first app" variant="outline" />
      <Command text={command("deploy")} />
    </Empty>
  );
}

/** `inProject` leaves out the links to the apps' project. */
export function AppsTable({ apps, inProject }: { apps: AppSummary[]; inProject?: boolean }) {
  const [filter, setFilter] = useState("");
  const shown = apps.filter((app) => app.name.includes(filter.trim().toLowerCase()));
  return (
    <>
      {(apps.length >= FILTER_FROM || filter) && (
        <div className="border-b p-3">
          <Input
            type="search"
            aria-label="Filter by name"
            placeholder="Filter by name"
            value={filter}
            onChange={(event) => setFilter(event.target.value)}
            className="sm:max-w-xs"
          />
        </div>
      )}
      {shown.length === 0 ? (
        <Empty icon={SearchX} title="No app has such a name" />
      ) : (
        <Table label="Apps">
          <TableHeader>
            <TableHead>Name</TableHead>
            <TableHead>State</TableHead>
            <TableHead>Healthy</TableHead>
            <TableHead className="max-sm:hidden">Release</TableHead>
            <TableHead className="max-sm:hidden">URL</TableHead>
          </TableHeader>
          <TableBody>
            {shown.map((app) => (
              <AppRow key={app.name} app={app} project={inProject ? undefined : projectOf(app)} />
            ))}
          </TableBody>
        </Table>
      )}
    </>
  );
}

function AppRow({ app, project }: { app: AppSummary; project: string | undefined }) {
  const [url] = useAppUrls(app.urls);
  return (
    <TableRow>
      <TableCell>
        <Link href={`/apps/${app.name}`} className="link font-medium wrap-anywhere">
          {app.name}
        </Link>
        {project && (
          <ProjectLink name={project} className="ml-2 inline-block text-xs text-muted-foreground underline">
            {app.installation === app.name ? "sign-in and updates" : `in ${project}`}
          </ProjectLink>
        )}
        {app.reason && (
          <p className="line-clamp-2 max-w-xs text-xs wrap-anywhere text-muted-foreground">
            <Sentence text={app.reason} />
          </p>
        )}
      </TableCell>
      <TableCell>
        <AppStateBadge app={app} />
      </TableCell>
      <TableCell className="whitespace-nowrap">
        {app.healthy} of {app.replicas}
      </TableCell>
      <TableCell className="max-sm:hidden">{app.release}</TableCell>
      <TableCell className="max-sm:hidden">
        {url ? (
          <AppLink url={url} />
        ) : (
          <span className="text-muted-foreground">None ({app.service ? "private service" : "worker"})</span>
        )}
      </TableCell>
    </TableRow>
  );
}
