import { SearchX } from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";

import { Command } from "@/components/Command";
import { Page } from "@/components/Page";
import { Empty, Loadable } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { DeploysCard } from "@/screens/apps/DeploysCard";
import { AppLink, ProjectLink, useAppUrls } from "@/screens/apps/parts";
import { useCatalog } from "@/screens/catalog/data";
import { searchEntries } from "@/screens/catalog/search";
import type { CatalogEntry, Installation } from "@sdk/schema";

export function CatalogScreen() {
  const catalog = useCatalog();
  return (
    <Page title="Catalog" description="Programs that install in one step, each with its own password and data.">
      <DeploysCard />
      <Loadable state={catalog} rows={6}>
        {({ entries, installations }) => (
          <>
            {installations.length > 0 && (
              <Card>
                <CardHeader title="Installed" />
                <ul aria-label="Installed" className="divide-y border-t">
                  {installations.map((installation) => (
                    <Installed key={installation.name} installation={installation} />
                  ))}
                </ul>
              </Card>
            )}
            <Gallery entries={entries} />
            <Command text={command("catalog", "list")} />
          </>
        )}
      </Loadable>
    </Page>
  );
}

function Installed({ installation: { name, title, version, update, urls } }: { installation: Installation }) {
  const [url] = useAppUrls(urls);
  return (
    <li className="flex flex-wrap items-center gap-x-3 gap-y-1 px-4 py-2.5 wrap-anywhere">
      <ProjectLink name={name} className="font-medium" />
      <span className="text-muted-foreground">
        {title} {version}
      </span>
      {update && <Badge tone="accent">Update available</Badge>}
      <span className="max-sm:w-full sm:ml-auto">{url && <AppLink url={url} />}</span>
    </li>
  );
}

function Gallery({ entries }: { entries: CatalogEntry[] }) {
  const [search, setSearch] = useState("");
  const shown = searchEntries(entries, search);
  return (
    <>
      <div className="flex items-center gap-3">
        <Input
          type="search"
          aria-label="Search the catalog"
          placeholder="Search the catalog"
          value={search}
          onChange={(event) => setSearch(event.target.value)}
          className="sm:max-w-xs"
        />
        <span role="status" className="text-[13px] whitespace-nowrap text-muted-foreground">
          {plural(shown.length, "program")}
        </span>
      </div>
      {shown.length === 0 ? (
        <Card>
          <Empty icon={SearchX} title="No program matches" description="You can install an entry of your own.">
            <Command text={command("catalog", "install", "--from", "DIR")} />
          </Empty>
        </Card>
      ) : (
        <ul aria-label="Programs" className="grid grid-cols-1 gap-4 sm:grid-cols-2 xl:grid-cols-3">
          {shown.map((entry) => (
            <Tile key={entry.name} entry={entry} />
          ))}
        </ul>
      )}
    </>
  );
}

function Tile({ entry }: { entry: CatalogEntry }) {
  return (
    <li className="relative flex flex-col gap-1.5 rounded-xl border bg-card p-4 wrap-anywhere shadow-xs hover:border-accent">
      <div className="flex flex-wrap items-baseline justify-between gap-x-3">
        <h2 className="text-base font-semibold">
          {/* The link's box covers the tile. */}
          <Link href={`/catalog/${entry.name}`} className="link after:absolute after:inset-0">
            {entry.title}
          </Link>
        </h2>
        <span className="text-[13px] text-muted-foreground">{entry.version}</span>
      </div>
      <p>{entry.description}</p>
      {entry.needs.length > 0 && (
        <p className="mt-auto pt-1 text-[13px] text-muted-foreground">Needs {entry.needs.join(", ")}</p>
      )}
    </li>
  );
}
