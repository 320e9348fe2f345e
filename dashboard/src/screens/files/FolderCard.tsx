import { ChevronLeft, ChevronRight, FolderOpen, RefreshCw, SearchX, Trash2 } from "lucide-react";
import { useCallback, useEffect, useState } from "react";
import { Link } from "wouter";

import { useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Card } from "@/components/ui/card";
import { Input } from "@/components/ui/input";
import { DeletedFiles } from "@/screens/files/DeletedFiles";
import { crumbsOf, folderRoute, storageCommand } from "@/screens/files/keys";
import { ObjectActions } from "@/screens/files/ObjectActions";
import { listObjects } from "@/screens/files/objects";
import { ObjectTable } from "@/screens/files/ObjectTable";
import { StaleChoice, useStale } from "@/screens/files/stale";
import { useStoredChange } from "@/screens/files/useStoredChange";
import { useRouteQuery } from "@/shell/route";
import type { Bucket } from "@sdk/schema";

const PAGE_SIZE = 100;
const REFRESH_MS = 15_000;
const TYPING_MS = 200;

interface FolderCardProps {
  bucket: string;
  folder: string;
  facts: Bucket | undefined;
  onChanged: () => void;
}

/** Browse one folder of a bucket, a page at a time. */
export function FolderCard({ bucket, folder, facts, onChanged }: FolderCardProps) {
  const [typed, setTyped] = useState("");
  const [showsDeleted, setShowsDeleted] = useState(useRouteQuery().has("deleted"));
  const [changes, setChanges] = useState(0);
  // `cursors` has the cursor of each page after the first, up to the one shown.
  const [{ filter, cursors }, setView] = useState({ filter: "", cursors: [] as string[] });
  useEffect(() => {
    if (typed === filter) return;
    const timer = setTimeout(() => setView({ filter: typed, cursors: [] }), TYPING_MS);
    return () => clearTimeout(timer);
  }, [typed, filter]);

  const query = { prefix: folder + filter, delimiter: "/", after: cursors.at(-1), limit: PAGE_SIZE };
  const page = useQuery(JSON.stringify([query, useStale().isAllowed]), (signal) => listObjects(bucket, query, signal), {
    refreshMs: REFRESH_MS,
  });
  const { reload } = page;
  useStoredChange(reload);
  const refresh = useCallback(() => {
    reload();
    onChanged();
    setChanges((count) => count + 1);
  }, [reload, onChanged]);

  const next = page.data?.after;
  const turnTo = (to: string[]) => {
    setView({ filter, cursors: to });
    scrollTo(0, 0);
  };
  const upload = folder
    ? storageCommand("sync", bucket, "DIR", `--prefix=${folder}`)
    : storageCommand("upload", bucket, "PATH");
  const empty = filter ? (
    <Empty icon={SearchX} title={`No name starts with “${filter}”`} description="The filter is case-sensitive." />
  ) : (
    <Empty
      icon={FolderOpen}
      title={cursors.length > 0 ? "No more files" : `This ${folder ? "folder" : "bucket"} is empty`}
      description={`Drop files or folders here to upload them.${folder && " A folder is kept only while it has files."}`}
    />
  );
  return (
    <Card aria-label="Contents">
      <div className="flex flex-wrap items-center justify-between gap-x-4 gap-y-2 px-4 py-3">
        <Breadcrumbs bucket={bucket} folder={folder} />
        <div className="flex items-center gap-1 max-sm:w-full">
          <Input
            type="search"
            aria-label="Filter by prefix"
            placeholder="Filter by prefix"
            value={typed}
            className="sm:w-56"
            onChange={(event) => setTyped(event.target.value)}
          />
          <Button
            variant="outline"
            aria-pressed={showsDeleted}
            className="ml-1 aria-pressed:bg-accent-soft aria-pressed:text-accent"
            onClick={() => setShowsDeleted(!showsDeleted)}
          >
            <Trash2 className="max-sm:hidden" /> Deleted files
          </Button>
          <Button variant="ghost" size="icon" aria-label="Refresh" onClick={refresh}>
            <RefreshCw />
          </Button>
        </div>
      </div>
      <StaleChoice error={page.error} />
      <ObjectActions bucket={bucket} folder={folder} facts={facts} onChanged={refresh}>
        {(act) =>
          showsDeleted ? (
            <DeletedFiles
              key={filter}
              bucket={bucket}
              folder={folder}
              filter={filter}
              changes={changes}
              copies={facts?.old_copies}
              onAct={act}
              onChanged={refresh}
            />
          ) : (
            <Loadable state={page} rows={5}>
              {(data) =>
                data.objects.length + data.prefixes.length === 0 ? (
                  empty
                ) : (
                  <ObjectTable bucket={bucket} folder={folder} page={data} onAct={act} />
                )
              }
            </Loadable>
          )
        }
      </ObjectActions>
      {!showsDeleted && (next || cursors.length > 0) && (
        <nav aria-label="Pages" className="flex items-center justify-end gap-3 border-t px-4 py-2.5">
          <span className="text-muted-foreground">Page {cursors.length + 1}</span>
          <Button
            variant="outline"
            size="sm"
            aria-disabled={cursors.length === 0}
            onClick={() => cursors.length > 0 && turnTo(cursors.slice(0, -1))}
          >
            <ChevronLeft /> Previous
          </Button>
          <Button variant="outline" size="sm" aria-disabled={!next} onClick={() => next && turnTo([...cursors, next])}>
            Next <ChevronRight />
          </Button>
        </nav>
      )}
      <div className="grid grid-cols-1 gap-2 border-t p-3 md:grid-cols-2">
        <Command text={storageCommand(showsDeleted ? "versions" : "ls", bucket, query.prefix)} />
        <Command text={upload} />
      </div>
    </Card>
  );
}

function Breadcrumbs({ bucket, folder }: { bucket: string; folder: string }) {
  return (
    <nav aria-label="Folder" className="min-w-0">
      <ol className="flex flex-wrap items-center gap-1 font-medium">
        {[{ name: bucket, folder: "" }, ...crumbsOf(folder)].map((crumb) => {
          const name = crumb.name.trim() ? <bdi>{crumb.name}</bdi> : <i>(no name)</i>;
          return (
            <li key={crumb.folder} className="flex items-center gap-1 wrap-anywhere whitespace-pre-wrap">
              {crumb.folder && <ChevronRight className="size-3.5 shrink-0 text-muted-foreground" aria-hidden />}
              {crumb.folder === folder ? (
                <span aria-current="page">{name}</span>
              ) : (
                <Link href={folderRoute(bucket, crumb.folder)} className="link">
                  {name}
                </Link>
              )}
            </li>
          );
        })}
      </ol>
    </nav>
  );
}
