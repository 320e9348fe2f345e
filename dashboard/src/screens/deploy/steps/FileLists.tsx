import { type ReactNode, useState } from "react";

import { Sentence } from "@/components/text";
import { Input } from "@/components/ui/input";
import { formatBytes, plural } from "@/lib/format";
import type { Selection } from "@sdk/source/select";

import type { Project } from "../source/project";
import { Disclosure, Warnings } from "./parts";

const ROWS_MAX = 300;
const FILTER_FROM = 30;
const HIDDEN_FILES =
  "Safari may hide files whose names start with a dot, such as `.gitignore`. If the project has any, choose an archive of it instead.";

function mayHideDotfiles(project: Project, { files, leftOut }: Selection): boolean {
  const showsOne = [...files, ...leftOut].some(({ path }) => /(^|\/)\./.test(path));
  return project.kind === "folder" && navigator.vendor.startsWith("Apple") && !showsOne;
}

export function filesSummary(selection: Selection): string {
  if (selection.files.length === 0) return "The image needs no upload";
  if (selection.isArchive) return `An archive of ${formatBytes(selection.bytes)}, uploaded as it is`;
  return `${plural(selection.files.length, "file")}, ${formatBytes(selection.bytes)}`;
}

/** The files that are uploaded and those that are not, with what the browser cannot know about them. */
export function FileLists({ project, selection }: { project: Project; selection: Selection }) {
  const { files, leftOut, isArchive } = selection;
  const lacksModes = !isArchive && files.some((file) => file.entry.executable === undefined);
  return (
    <>
      <Warnings texts={[...selection.warnings, ...(mayHideDotfiles(project, selection) ? [HIDDEN_FILES] : [])]} />
      <Disclosure summary={`Included (${files.length.toLocaleString("en-US")})`}>
        <PathList label="Included files" items={files} noteOf={(file) => formatBytes(file.size)} />
      </Disclosure>
      {leftOut.length > 0 && (
        <Disclosure summary={`Left out (${leftOut.length.toLocaleString("en-US")})`}>
          <PathList label="Files left out" items={leftOut} noteOf={(item) => <Sentence text={item.reason} />} />
        </Disclosure>
      )}
      {lacksModes && (
        <p className="text-[13px] text-muted-foreground">
          <Sentence
            text={
              project.kind === "archive"
                ? "The archive records no permissions, so only Linux programs and scripts that start with `#!` become executable."
                : "A browser hides permissions, so only Linux programs and scripts that start with `#!` become executable. It cannot see ignore rules outside this folder, and it may skip symbolic links and their targets. A .tar.gz keeps permissions and links."
            }
          />
        </p>
      )}
    </>
  );
}

function PathList<T extends { path: string }>(props: { label: string; items: T[]; noteOf: (item: T) => ReactNode }) {
  const [filter, setFilter] = useState("");
  const found = props.items.filter((item) => item.path.toLowerCase().includes(filter.toLowerCase()));
  return (
    <div className="flex flex-col gap-2">
      {(props.items.length > FILTER_FROM || filter) && (
        <Input
          type="search"
          aria-label={`Filter: ${props.label}`}
          placeholder="Filter by path"
          value={filter}
          onChange={(event) => setFilter(event.target.value)}
          onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
        />
      )}
      <ul
        aria-label={props.label}
        tabIndex={0}
        className="max-h-64 overflow-y-auto rounded-lg bg-muted px-3 py-2 text-xs empty:hidden"
      >
        {found.slice(0, ROWS_MAX).map((item) => (
          <li key={item.path} className="flex flex-wrap justify-between gap-x-4 py-0.5 wrap-anywhere">
            <span className="font-mono whitespace-pre-wrap">{item.path}</span>
            <span className="text-muted-foreground tabular-nums">{props.noteOf(item)}</span>
          </li>
        ))}
      </ul>
      {(found.length > ROWS_MAX || found.length === 0) && (
        <p className="text-[13px] text-muted-foreground">
          {found.length === 0
            ? "No path matches."
            : `Showing ${ROWS_MAX} of ${plural(found.length, "path")}. Filter to find the others.`}
        </p>
      )}
    </div>
  );
}
