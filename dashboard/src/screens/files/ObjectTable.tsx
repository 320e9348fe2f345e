import {
  Download,
  Ellipsis,
  File,
  Folder,
  FolderInput,
  History,
  Link2,
  type LucideIcon,
  Pencil,
  Trash2,
  X,
} from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";

import { ActionButton, useBlocked } from "@/components/actions";
import { Time } from "@/components/text";
import { Button } from "@/components/ui/button";
import { DropdownMenu, DropdownMenuItem } from "@/components/ui/dropdown-menu";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { formatBytes } from "@/lib/format";
import { type Entry, keyOf } from "@/screens/files/batch";
import { folderRoute } from "@/screens/files/keys";
import type { ObjectAction } from "@/screens/files/ObjectActions";
import { RowButton } from "@/screens/files/RowButton";
import type { ObjectPage } from "@sdk/schema";

interface ListingProps {
  bucket: string;
  folder: string;
  onAct: (action: ObjectAction) => void;
}

const CHECKBOX = "block size-4 accent-primary";

export function ObjectTable({ page, ...listing }: ListingProps & { page: ObjectPage }) {
  const [keys, setKeys] = useState<string[]>([]);
  // A folder's own marker has no name within the folder, so it goes only where the folder goes.
  const entries = [...page.prefixes, ...page.objects.filter(({ key }) => key !== listing.folder)];
  const selected = entries.filter((entry) => keys.includes(keyOf(entry)));
  if (selected.length < keys.length) setKeys(selected.map(keyOf)); // a file that comes back is not selected again
  const isAll = selected.length > 0 && selected.length === entries.length;
  const toggle = (key: string) => setKeys(keys.includes(key) ? keys.filter((each) => each !== key) : [...keys, key]);
  return (
    <>
      <Table label="Files">
        <TableHeader>
          <TableHead className="pr-0">
            <input
              type="checkbox"
              aria-label="Select all on this page"
              className={CHECKBOX}
              checked={isAll}
              ref={(box) => {
                if (box) box.indeterminate = selected.length > 0 && !isAll;
              }}
              onChange={() => setKeys(isAll ? [] : entries.map(keyOf))}
            />
          </TableHead>
          <TableHead className="w-full">Name</TableHead>
          <TableHead className="text-right max-sm:hidden">Size</TableHead>
          <TableHead className="max-md:hidden">Modified</TableHead>
          <TableHead>
            <span className="sr-only">Actions</span>
          </TableHead>
        </TableHeader>
        <TableBody>
          {[...page.prefixes, ...page.objects].map((entry) => (
            <EntryRow
              key={keyOf(entry)}
              {...listing}
              entry={entry}
              isSelected={keys.includes(keyOf(entry))}
              onToggle={() => toggle(keyOf(entry))}
            />
          ))}
        </TableBody>
      </Table>
      {selected.length > 0 && <SelectionBar entries={selected} onAct={listing.onAct} onClear={() => setKeys([])} />}
    </>
  );
}

function SelectionBar(props: { entries: Entry[]; onAct: ListingProps["onAct"]; onClear: () => void }) {
  const { entries, onAct } = props;
  const object = entries.length === 1 && typeof entries[0] !== "string" ? entries[0] : undefined;
  const button = { scope: "data", variant: "outline", size: "sm" } as const;
  return (
    <div
      role="group"
      aria-label="Selection"
      className="sticky bottom-0 flex flex-wrap items-center gap-2 border-t bg-accent-soft px-4 py-2"
    >
      <div className="mr-auto flex items-center gap-1 max-sm:w-full">
        <p role="status" className="font-medium">
          {entries.length} selected
        </p>
        <Button variant="ghost" size="icon" aria-label="Clear the selection" onClick={props.onClear}>
          <X />
        </Button>
      </div>
      <ActionButton
        {...button}
        needsQuorum={false}
        onClick={() => onAct(object ? { kind: "download", object } : { kind: "zip", entries })}
      >
        <Download /> Download
      </ActionButton>
      <ActionButton {...button} onClick={() => onAct({ kind: "move", entries })}>
        <FolderInput /> Move
      </ActionButton>
      <ActionButton
        {...button}
        onClick={() => onAct(object ? { kind: "delete", object } : { kind: "delete-many", entries })}
      >
        <Trash2 /> Delete
      </ActionButton>
    </div>
  );
}

function EntryRow(props: ListingProps & { entry: Entry; isSelected: boolean; onToggle: () => void }) {
  const { bucket, folder, entry, onAct } = props;
  const object = typeof entry === "string" ? undefined : entry;
  const isMarker = keyOf(entry) === folder;
  const name = isMarker ? "(folder marker)" : keyOf(entry).slice(folder.length);
  const label = <bdi className="wrap-anywhere whitespace-pre-wrap">{name}</bdi>;
  const size = object && formatBytes(object.size_bytes);
  const more = (
    <Button variant="ghost" size="icon" className="align-middle" aria-label={`More actions for ${name}`}>
      <Ellipsis />
    </Button>
  );
  return (
    <TableRow className={props.isSelected ? "bg-muted/50" : "hover:bg-muted/50"}>
      <TableCell className="pr-0">
        {!isMarker && (
          <input
            type="checkbox"
            aria-label={`Select ${name}`}
            className={CHECKBOX}
            checked={props.isSelected}
            onChange={props.onToggle}
          />
        )}
      </TableCell>
      <TableCell>
        {object ? (
          <>
            <button
              type="button"
              className="flex items-start gap-2 text-left hover:underline"
              onClick={() => onAct({ kind: "details", object })}
            >
              <File className="mt-0.5 size-4 shrink-0 text-muted-foreground" aria-hidden />
              {label}
            </button>
            <div className="pl-6 text-xs text-muted-foreground sm:hidden">{size}</div>
          </>
        ) : (
          <Link href={folderRoute(bucket, keyOf(entry))} className="flex items-start gap-2 font-medium hover:underline">
            <Folder className="mt-0.5 size-4 shrink-0 fill-accent-soft text-accent" aria-hidden />
            {label}
          </Link>
        )}
      </TableCell>
      <TableCell className="text-right whitespace-nowrap text-muted-foreground max-sm:hidden">{size}</TableCell>
      <TableCell className="text-muted-foreground max-md:hidden">
        {object && <Time at={object.modified_at} />}
      </TableCell>
      <TableCell className="text-right whitespace-nowrap">
        {object && (
          <span className="max-sm:hidden">
            <RowButton
              icon={Download}
              verb="Download"
              name={name}
              onClick={() => onAct({ kind: "download", object })}
            />
            <RowButton icon={Link2} verb="Share" name={name} onClick={() => onAct({ kind: "share", object })} />
          </span>
        )}
        <RowButton
          icon={Trash2}
          verb="Delete"
          name={name}
          changes
          onClick={() => onAct(object ? { kind: "delete", object } : { kind: "delete-many", entries: [entry] })}
        />
        <DropdownMenu trigger={more}>
          <MenuItems {...props} />
        </DropdownMenu>
      </TableCell>
    </TableRow>
  );
}

function MenuItems({ folder, entry, onAct }: ListingProps & { entry: Entry }) {
  const blocked = useBlocked("data");
  const object = typeof entry === "string" ? undefined : entry;
  const reason = blocked ?? (keyOf(entry) === folder ? "A marker moves with its folder." : undefined);
  const item = (Icon: LucideIcon, label: string, action: ObjectAction, disabled?: string) => (
    <DropdownMenuItem disabled={!!disabled} onSelect={() => onAct(action)}>
      <Icon aria-hidden />
      {label}
    </DropdownMenuItem>
  );
  return (
    <>
      {item(Download, "Download", object ? { kind: "download", object } : { kind: "zip", entries: [entry] })}
      {object && item(Link2, "Share", { kind: "share", object })}
      {object && item(History, "Versions", { kind: "versions", key: object.key })}
      {item(Pencil, "Rename", { kind: "rename", entry }, reason)}
      {item(FolderInput, "Move", { kind: "move", entries: [entry] }, reason)}
      {reason && <p className="max-w-52 px-2 pb-1.5 text-xs text-muted-foreground">{reason}</p>}
    </>
  );
}
