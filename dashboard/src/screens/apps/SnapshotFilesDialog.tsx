/** Browses a snapshot of an app's volumes, and downloads one file or folder of it. */

import { ChevronRight, Download, File, Folder, Link2 } from "lucide-react";
import { Fragment, useEffect, useRef, useState } from "react";

import { api, call } from "@/api/client";
import { localError } from "@/api/errors";
import { useAction, useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Loadable, ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Field, Input, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { saveFile } from "@/lib/download";
import { formatBytes, plural } from "@/lib/format";
import type { SnapshotEntry, VolumeSnapshot } from "@sdk/schema";
import { chunksOf } from "@sdk/streams";

/** The page holds a download until it is complete. */
const DOWNLOAD_BYTES_MAX = 2 ** 30;
const ROWS_SHOWN = 200;
const ICONS = { file: File, folder: Folder, link: Link2, other: File };

interface Place {
  app: string;
  volume: string;
  snapshot: number;
  path: string;
}

interface SnapshotFilesDialogProps {
  app: string;
  snapshot: VolumeSnapshot;
  onClose: () => void;
}

export function SnapshotFilesDialog({ app, snapshot, onClose }: SnapshotFilesDialogProps) {
  const [volume, setVolume] = useState(snapshot.volumes[0]?.name ?? "");
  const [folders, setFolders] = useState<string[]>([]);
  const place = { app, volume, snapshot: snapshot.number, path: folders.join("/") };
  const { download, received } = useDownload();
  const save = ({ name, type, size_bytes }: SnapshotEntry) => {
    const path = [...folders, name].join("/");
    void download.run({ ...place, path }, type === "folder" ? `${name}.tar` : name, size_bytes);
  };
  return (
    <Dialog
      title={`Files in snapshot ${snapshot.number}`}
      description={
        <>
          Taken <Time at={snapshot.created_at} />. A download leaves the app as it is.
        </>
      }
      className="max-w-2xl"
      onClose={onClose}
    >
      {snapshot.volumes.length > 1 && (
        <Field label="Volume">
          <Select
            value={volume}
            onChange={(event) => {
              setVolume(event.target.value);
              setFolders([]);
            }}
          >
            {snapshot.volumes.map(({ name }) => (
              <option key={name}>{name}</option>
            ))}
          </Select>
        </Field>
      )}
      <nav aria-label="Folder" className="flex flex-wrap items-center gap-1 wrap-anywhere">
        {[volume, ...folders].map((name, depth) => (
          <Fragment key={depth}>
            {depth > 0 && <ChevronRight className="size-4 text-muted-foreground" aria-hidden />}
            <button type="button" className="link" onClick={() => setFolders(folders.slice(0, depth))}>
              {name}
            </button>
          </Fragment>
        ))}
      </nav>
      <Entries
        key={JSON.stringify(place)}
        place={place}
        isBusy={download.busy}
        onOpen={(name) => setFolders([...folders, name])}
        onSave={save}
      />
      <p role="status" className="text-[13px] text-muted-foreground empty:hidden">
        {download.busy && `Downloading: ${formatBytes(received)}`}
      </p>
      <ProblemAlert error={download.error} />
      <Command text={filesCommand(place)} />
      <DialogFooter>
        <Button variant="outline" onClick={onClose}>
          Done
        </Button>
      </DialogFooter>
    </Dialog>
  );
}

interface EntriesProps {
  place: Place;
  isBusy: boolean;
  onOpen: (name: string) => void;
  onSave: (entry: SnapshotEntry) => void;
}

function Entries({ place: { app, ...query }, isBusy, onOpen, onSave }: EntriesProps) {
  const [offset, setOffset] = useState(0);
  const [filter, setFilter] = useState("");
  const listing = useQuery(String(offset), (signal) =>
    call(api.GET("/v1/volumes/{app}/files", { params: { path: { app }, query: { ...query, offset } }, signal })),
  );
  return (
    <Loadable state={listing}>
      {({ entries, next_offset }) => {
        const matching = entries.filter(({ name }) => name.toLowerCase().includes(filter.toLowerCase()));
        return (
          <>
            {(entries.length > ROWS_SHOWN || filter) && (
              <Field label="Filter by name">
                <Input value={filter} onChange={(event) => setFilter(event.target.value)} />
              </Field>
            )}
            {entries.length === 0 && <p className="text-muted-foreground">This folder is empty.</p>}
            <ul aria-label="Files" className="max-h-[45dvh] divide-y overflow-y-auto rounded-lg border empty:hidden">
              {matching.slice(0, ROWS_SHOWN).map((entry, index) => (
                <EntryItem key={index} entry={entry} isBusy={isBusy} onOpen={onOpen} onSave={onSave} />
              ))}
            </ul>
            {matching.length > ROWS_SHOWN && (
              <p className="text-[13px] text-muted-foreground">
                Filter by name to see the other {plural(matching.length - ROWS_SHOWN, "name")}.
              </p>
            )}
            {(next_offset !== null || offset > 0) && (
              <Button variant="outline" size="sm" onClick={() => setOffset(next_offset ?? 0)}>
                {next_offset === null ? "Back to the first names" : `Go on after ${plural(next_offset, "name")}`}
              </Button>
            )}
          </>
        );
      }}
    </Loadable>
  );
}

function EntryItem({ entry, isBusy, onOpen, onSave }: Omit<EntriesProps, "place"> & { entry: SnapshotEntry }) {
  const { name, type, size_bytes, modified_at } = entry;
  const Icon = ICONS[type];
  return (
    <li className="flex min-h-11 items-center gap-2 px-3 py-1">
      <Icon role="img" aria-label={type} className="size-4 shrink-0 text-muted-foreground" />
      <span className="min-w-0 flex-1 wrap-anywhere">
        {type === "folder" ? (
          <button type="button" className="link text-left" onClick={() => onOpen(name)}>
            {name}
          </button>
        ) : (
          name
        )}
      </span>
      <span className="text-[13px] whitespace-nowrap text-muted-foreground max-sm:hidden">
        <Time at={modified_at} />
      </span>
      <span className="w-16 text-right text-[13px] whitespace-nowrap">
        {type === "file" && formatBytes(size_bytes)}
      </span>
      <span className="w-9">
        {(type === "file" || type === "folder") && (
          <Button
            variant="ghost"
            size="icon"
            aria-label={`Download ${name}`}
            aria-disabled={isBusy}
            onClick={() => onSave(entry)}
          >
            <Download />
          </Button>
        )}
      </span>
    </li>
  );
}

/** Download one thing at a time, until the dialog closes. */
function useDownload() {
  const [received, setReceived] = useState(0);
  const running = useRef<AbortController>(undefined);
  useEffect(() => () => running.current?.abort(), []);
  const download = useAction(async (place: Place, fileName: string, sizeBytes: number) => {
    const { app, ...query } = place;
    const hint = `run \`${filesCommand(place, "-o", ".")}\``;
    const tooLarge = localError("page", `${fileName} has over ${formatBytes(DOWNLOAD_BYTES_MAX)}`, { hint });
    if (sizeBytes > DOWNLOAD_BYTES_MAX) throw tooLarge;
    const { signal } = (running.current = new AbortController());
    const params = { path: { app }, query };
    const parts: Blob[] = [];
    let total = 0;
    setReceived(0);
    const stream = await call(api.GET("/v1/volumes/{app}/files/content", { params, signal, parseAs: "stream" }));
    for await (const chunk of stream ? chunksOf(stream) : []) {
      total += chunk.length;
      if (total > DOWNLOAD_BYTES_MAX) throw tooLarge;
      parts.push(new Blob([chunk]));
      setReceived(total);
    }
    saveFile(fileName, parts);
  });
  return { download, received };
}

function filesCommand({ app, volume, snapshot, path }: Place, ...flags: string[]): string {
  const shown = path.startsWith("-") ? `./${path}` : path;
  return command("volumes", "files", `${app}/${volume}`, shown !== "" && shown, "--snapshot", snapshot, ...flags);
}
