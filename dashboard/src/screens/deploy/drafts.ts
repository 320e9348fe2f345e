/** The first version of the settings: a manifest of the project, or the node's detection. */

import { ApiError } from "@/api/errors";
import type { Detection } from "@sdk/schema";
import { NO_FILES } from "@sdk/source/containers";
import { chooses, detect, type DetectRequest, nameFrom } from "@sdk/source/detect";
import { type Edits, readManifest } from "@sdk/source/manifest";
import { select } from "@sdk/source/select";
import { readText } from "@sdk/source/text";
import { sourceError } from "@sdk/source/tree";

import { type Draft, textOf, type Wish } from "./machine";
import { node } from "./node";
import { defaultManifest, type Project } from "./source/project";

const RENDER = /^render\.ya?ml$/;

/** Choose the settings of a project that was just opened. `previous` is the draft from before, if there is one. */
export async function firstDraft(project: Project, target: string | null, previous?: Draft): Promise<Draft> {
  if (previous?.wish) return detectedDraft(project, target, previous.process, previous.wish);
  const path = previous?.path && project.manifests.has(previous.path) ? previous.path : defaultManifest(project);
  if (path) return fileDraft(project, path, target);
  const draft = await detectedDraft(project, target);
  const [other] = project.manifests.keys();
  if (draft.problem && other) return fileDraft(project, other, target);
  const further = draft.detection?.processes.slice(1) ?? [];
  // The app of a further process type is named APP-PROCESS.
  const process = previous?.process ?? further.find((each) => target?.endsWith(`-${each.replaceAll("_", "-")}`));
  return process && further.includes(process) ? detectedDraft(project, target, process) : draft;
}

export async function fileDraft(project: Project, path: string, name: string | null): Promise<Draft> {
  const file = project.manifests.get(path);
  if (!file) throw sourceError(`${path} does not exist`);
  const original = await readText(file, path);
  return { path, original, base: original, edits: name ? { name } : {} };
}

/** Detect the app. If that finds nothing, return a draft with the reason, so that the user can enter a command. */
export async function detectedDraft(
  project: Project,
  name: string | null,
  process?: string,
  wish?: Wish,
): Promise<Draft> {
  const edits: Edits = name ? { name } : {};
  try {
    const detection = await detectApp(project, { ...wish, name: name ?? undefined, process }, {});
    const original = detection.manifest ?? "";
    return { path: null, original, base: original, edits, detection, process, wish };
  } catch (problem) {
    const isAboutProject =
      problem instanceof ApiError && (problem.problem.code === "source" || problem.problem.status === 400);
    if (!isAboutProject) throw problem;
    const original = `name: ${nameFrom(project.root.name) || "app"}\n`;
    return { path: null, original, base: original, edits, problem, wish };
  }
}

/** Detect again with the final name and secrets, because both decide whether and whose database the app gets. */
export async function redetected(project: Project, draft: Draft, values: Record<string, string>): Promise<Draft> {
  if (!draft.detection || draft.base !== draft.original) return draft;
  const detection = await detectApp(
    project,
    { ...draft.wish, name: editedName(draft), process: draft.process },
    values,
  );
  return { ...draft, detection, original: detection.manifest ?? "", base: detection.manifest ?? "" };
}

function editedName(draft: Draft) {
  return draft.edits.name === undefined ? undefined : readManifest(textOf(draft))?.value("name");
}

/** Return a draft as `freecloud init` would save it. In a file, the guessed sizes would otherwise become limits. */
export async function draftToSave(project: Project, draft: Draft): Promise<Draft> {
  const isDetected = draft.detection && draft.base === draft.original && !draft.process && !draft.wish?.image;
  if (!isDetected || "resources.memory" in draft.edits) return draft;
  const [name, database] = [editedName(draft), chooses(draft.detection, "database")];
  const detection = await detectApp(project, { ...draft.wish, name, database, saved: true }, {});
  return { ...draft, detection, base: detection.manifest ?? "" };
}

/** Have the node write the manifest of an image. The id in its last line takes the place of a project's. */
export async function detectImage(image: string, name?: string): Promise<[Detection, string]> {
  const found = await node.detect({ folder: "", files: [], image, name });
  const [manifest = "", id = ""] = (found.manifest ?? "").split("# detected in project ");
  return [{ ...found, manifest }, id.trim()];
}

/** Return the detection's warnings, without the CLI flags for further processes, which the wizard offers itself. */
export function warningsOf(detection: Detection | undefined): string[] {
  const offer = "; you can deploy each as another app after this one";
  return detection?.warnings.map((text) => text.replace(/; deploy another app for each.*/s, offer)) ?? [];
}

type Wishes = Pick<DetectRequest, "name" | "process" | "database" | "saved"> & Wish;

async function detectApp(project: Project, wishes: Wishes, values: Record<string, string>): Promise<Detection> {
  if (wishes.image) return (await detectImage(wishes.image, wishes.name))[0];
  const needsListing = !wishes.dockerfile || [...(await project.root.list()).keys()].some((name) => RENDER.test(name));
  const selection = needsListing ? await select(project.root, [], ".") : NO_FILES;
  const files = [...project.dockerfiles, ...project.composeFiles]; // these count even if git ignores them
  return detect(node, { ...wishes, folder: project.root.name, files }, selection, values);
}
