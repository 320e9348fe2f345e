/** Small pieces that several steps share. */

import { ArrowLeft, ChevronRight, Download } from "lucide-react";
import type { ReactNode } from "react";
import { toast } from "sonner";

import { asApiError } from "@/api/errors";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Field, Select } from "@/components/ui/input";
import { saveText } from "@/lib/download";

import { fileNameOf } from "../commands";
import { draftToSave } from "../drafts";
import { type Draft, type Step, textOf } from "../machine";
import { defaultManifest, type Project } from "../source/project";
import { chooseSettings, composeOptions, dispatch, planProject } from "../store";

/** The choice between the project's own app, its Dockerfiles and its compose files. The value is a path, or "". */
export function SourceKinds({ project, value }: { project: Project; value: string }) {
  const { dockerfiles, composeFiles } = project;
  const manifest = defaultManifest(project);
  if (dockerfiles.length + composeFiles.length === 0) return null;
  const choose = (path: string) => {
    if (composeFiles.includes(path)) return planProject(composeOptions(path));
    return chooseSettings(
      path ? null : manifest,
      undefined,
      undefined,
      path ? { dockerfile: path } : { source: "app" },
    );
  };
  return (
    <Field label="Deploy from" hint="Choosing another discards your changes." className="sm:col-span-2">
      <Select value={value} onChange={(event) => void choose(event.target.value)}>
        <option value="">{manifest ?? "The detected app, without a container"}</option>
        {[...dockerfiles, ...composeFiles].map((path) => (
          <option key={path}>{path}</option>
        ))}
      </Select>
    </Field>
  );
}

export function StepFooter({ back, children }: { back: Step; children: ReactNode }) {
  return (
    <div className="flex flex-wrap items-center justify-between gap-2">
      <Button variant="outline" onClick={() => dispatch({ type: "back", step: back })}>
        <ArrowLeft aria-hidden />
        Back
      </Button>
      {children}
    </div>
  );
}

export function Warnings({ texts }: { texts: string[] }) {
  if (texts.length === 0) return null;
  return (
    <Alert tone="warning">
      <ul className={texts.length > 1 ? "list-disc space-y-1 pl-4" : undefined}>
        {texts.map((text, index) => (
          <li key={index}>
            <Sentence text={text} />
          </li>
        ))}
      </ul>
    </Alert>
  );
}

export function Disclosure({ summary, open, children }: { summary: ReactNode; open?: boolean; children: ReactNode }) {
  return (
    <details open={open} className="group">
      <summary className="flex w-fit list-none items-center gap-1 rounded-xs py-0.5 font-medium [&::-webkit-details-marker]:hidden">
        <ChevronRight className="size-4 text-muted-foreground transition-transform group-open:rotate-90" aria-hidden />
        {summary}
      </summary>
      <div className="mt-2">{children}</div>
    </details>
  );
}

export function SaveManifestButton({ project, draft }: { project: Project; draft: Draft }) {
  const name = fileNameOf(draft).replace(/.*\//, "");
  const save = async () => {
    try {
      const saved = await draftToSave(project, draft);
      saveText(name, textOf(saved));
      const shown = draft.detection?.warnings ?? [];
      for (const text of saved.detection?.warnings ?? []) if (!shown.includes(text)) toast.warning(text);
    } catch (error) {
      toast.error(asApiError(error).message);
    }
  };
  return (
    <Button variant="outline" size="sm" onClick={() => void save()}>
      <Download aria-hidden />
      Save {name}
    </Button>
  );
}
