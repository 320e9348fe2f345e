import { FileArchive, FolderOpen, FolderUp, LoaderCircle } from "lucide-react";
import { type ChangeEvent, type SubmitEvent, useEffect, useRef, useState } from "react";
import { toast } from "sonner";

import { ActionButton, useBlocked } from "@/components/actions";
import { Command } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Code } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Card, CardContent } from "@/components/ui/card";
import { Field, Input } from "@/components/ui/input";
import { cn } from "@/lib/cn";
import { command } from "@/lib/command";

import { archiveChoice, droppedChoice, folderChoice } from "../source/choice";
import { dispatch, openImage, openSource, useWizard } from "../store";
import { GitCard } from "./GitCard";

export function SourceStep() {
  const { busy, error, target, project, draft, compose } = useWizard();
  const blocked = useBlocked("deploy", false);
  const isOver = useDrop(blocked);
  const [folderInput, archiveInput] = [useRef<HTMLInputElement>(null), useRef<HTMLInputElement>(null)];

  const take = (event: ChangeEvent<HTMLInputElement>) => {
    const files = [...(event.target.files ?? [])];
    event.target.value = ""; // so that the same source can be chosen again
    if (event.target === folderInput.current) void openSource(folderChoice(files));
    else if (files[0]) void openSource(archiveChoice(files[0]));
  };
  const Icon = busy ? LoaderCircle : FolderUp;
  return (
    <>
      {blocked && <Alert tone="warning" title={blocked} />}
      <ProblemAlert error={error} />
      <Card>
        <CardContent className="flex flex-col gap-4">
          <div
            className={cn(
              "flex flex-col items-center rounded-lg border border-dashed border-input px-4 py-10 text-center transition-colors",
              isOver && "border-accent bg-accent-soft",
            )}
          >
            <div className="mb-3 rounded-xl bg-accent-soft p-2.5 text-accent">
              <Icon className={cn("size-5", busy && "animate-spin")} aria-hidden />
            </div>
            <h2 className="font-semibold" aria-live="polite">
              {busy ? "Reading the project…" : "Drop your project's folder or archive here"}
            </h2>
            <p className="mt-1 max-w-md text-muted-foreground">
              Python, Node.js, static sites, Dockerfiles and compose files need no configuration. An archive can be a
              .zip, .tar or .tar.gz.
            </p>
            <div className="mt-4 flex flex-wrap justify-center gap-2">
              <ActionButton scope="deploy" needsQuorum={false} onClick={() => folderInput.current?.click()}>
                <FolderOpen aria-hidden />
                Choose a folder
              </ActionButton>
              <ActionButton
                scope="deploy"
                needsQuorum={false}
                variant="outline"
                onClick={() => archiveInput.current?.click()}
              >
                <FileArchive aria-hidden />
                Choose an archive
              </ActionButton>
            </div>
            <input ref={folderInput} type="file" hidden onChange={take} {...{ webkitdirectory: "" }} />
            <input ref={archiveInput} type="file" hidden onChange={take} accept=".zip,.tar,.gz,.tgz" />
          </div>
          <p className="text-[13px] text-muted-foreground">
            The browser may ask whether to upload every file. Only the files that you review are deployed:{" "}
            <Code>.git</Code>, <Code>.env</Code>, <Code>node_modules</Code> and whatever <Code>.gitignore</Code> lists
            stay out. Dropping is faster for a folder with many ignored files.
          </p>
          <Command text={command("deploy", target && "--name", target)} />
        </CardContent>
      </Card>
      <GitCard target={target} />
      <ImageCard isBusy={busy} />
      {project && draft && (
        <Button
          variant="outline"
          className="max-w-full self-end"
          onClick={() => dispatch(compose ? { type: "composed", compose } : { type: "drafted", draft })}
        >
          <span className="truncate">Continue with {project.label}</span>
        </Button>
      )}
    </>
  );
}

function ImageCard({ isBusy }: { isBusy: boolean }) {
  const [image, setImage] = useState("");
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void openImage(image.trim());
  };
  return (
    <Card>
      <CardContent>
        <form onSubmit={submit} className="flex items-end gap-2">
          <Field label="Or run an image" className="grow">
            <Input
              className="font-mono"
              placeholder="nginx:1.27"
              value={image}
              onChange={(event) => setImage(event.target.value)}
            />
          </Field>
          <ActionButton
            type="submit"
            scope="deploy"
            needsQuorum={false}
            variant="outline"
            disabled={isBusy || !image.trim()}
          >
            Use the image
          </ActionButton>
        </form>
      </CardContent>
    </Card>
  );
}

/** Accept a drop anywhere in the window, where a near miss would make the browser open the file instead. */
function useDrop(blocked: string | undefined): boolean {
  const [isOver, setOver] = useState(false);
  useEffect(() => {
    const handle = (event: DragEvent) => {
      if (!event.dataTransfer?.types.includes("Files")) return;
      event.preventDefault();
      setOver(event.type === "dragover" || (event.type === "dragleave" && event.relatedTarget !== null));
      if (event.type !== "drop") return;
      if (blocked) toast(blocked, { id: "blocked" });
      else void openSource(droppedChoice(event.dataTransfer));
    };
    const listening = new AbortController();
    for (const type of ["dragover", "dragleave", "drop"] as const)
      addEventListener(type, handle, { signal: listening.signal });
    return () => listening.abort();
  }, [blocked]);
  return isOver;
}
