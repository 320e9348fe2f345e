import { Trash2 } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionButton } from "@/components/actions";
import { Code, ExternalLink, Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Checkbox } from "@/components/ui/input";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { useProviders } from "@/screens/providers/data";
import { TaskDialog } from "@/screens/providers/TaskDialog";
import { TaskList } from "@/screens/providers/TaskList";
import type { Site } from "@sdk/schema";

const SITE_TASKS = ["remove-site"] as const;

/** List the static apps that are published at providers; nothing if there are none. */
export function SitesCard({ sites }: { sites: Site[] }) {
  const providers = useProviders().data;
  const [removing, setRemoving] = useState<Site>();
  const titleOf = (site: Site) => providers?.find((each) => each.name === site.provider)?.title ?? site.provider;
  const description = (
    <>
      Static apps that a provider serves. Update one with <Code>freecloud deploy --provider NAME</Code>.
    </>
  );
  return (
    <>
      <TaskList actions={SITE_TASKS} />
      {sites.length > 0 && (
        <Card>
          <CardHeader title="Published sites" description={description} />
          <Table label="Published sites">
            <TableHeader>
              <TableHead>Name</TableHead>
              <TableHead>URL</TableHead>
              <TableHead className="max-sm:hidden">Published</TableHead>
              <TableHead>
                <span className="sr-only">Actions</span>
              </TableHead>
            </TableHeader>
            <TableBody>
              {sites.map((site) => (
                <SiteRow
                  key={`${site.app} ${site.provider}`}
                  site={site}
                  title={titleOf(site)}
                  onRemove={setRemoving}
                />
              ))}
            </TableBody>
          </Table>
        </Card>
      )}
      {removing && (
        <RemoveSiteDialog site={removing} title={titleOf(removing)} onClose={() => setRemoving(undefined)} />
      )}
    </>
  );
}

interface SiteProps {
  site: Site;
  /** The provider's name for display. */
  title: string;
}

function SiteRow({ site, title, onRemove }: SiteProps & { onRemove: (site: Site) => void }) {
  return (
    <TableRow>
      <TableCell>
        <p className="font-medium wrap-anywhere">{site.app}</p>
        <p className="text-xs text-muted-foreground">{title}</p>
      </TableCell>
      <TableCell>
        {site.url ? (
          <ExternalLink href={site.url} />
        ) : (
          <Badge dot tone="warning" title="Its first deploy did not finish. Deploy it again, or remove it.">
            Incomplete
          </Badge>
        )}
      </TableCell>
      <TableCell className="text-muted-foreground max-sm:hidden">
        {site.published_at ? <Time at={site.published_at} /> : "–"}
      </TableCell>
      <TableCell className="text-right">
        <ActionButton
          scope="admin"
          variant="ghost"
          size="sm"
          aria-label={`Remove ${site.app} at ${title}`}
          onClick={() => onRemove(site)}
        >
          <Trash2 /> <span className="max-md:hidden">Remove</span>
        </ActionButton>
      </TableCell>
    </TableRow>
  );
}

function RemoveSiteDialog({ site: { app, provider, name }, title, onClose }: SiteProps & { onClose: () => void }) {
  const [deletes, setDeletes] = useState(true);
  const forget = {
    command: command("apps", "remove", app, "--provider", provider, "--forget"),
    perform: async () => {
      await call(api.DELETE("/v1/sites/{provider}/{app}", { params: { path: { provider, app }, query: { name } } }));
      return `${app} was removed from the list, and remains at ${title}`;
    },
  };
  return (
    <TaskDialog
      title={`Remove ${app} at ${title}?`}
      description="This cannot be undone. An app of the same name in the mesh is not affected."
      request={{ action: "remove-site", name: app, provider }}
      instead={deletes ? undefined : forget}
      submitLabel="Remove site"
      destructive
      onClose={onClose}
    >
      <Checkbox
        label={`Delete the site at ${title}`}
        checked={deletes}
        onChange={(event) => setDeletes(event.target.checked)}
      />
      {!deletes && (
        <Alert tone="warning">
          The site {name} stays online until you delete it at {title}.
        </Alert>
      )}
    </TaskDialog>
  );
}
