/** The deploy wizard as a state machine without I/O. `store.ts` performs the work and reports it as events. */

import type { ApiError } from "@/api/errors";
import { reuseQuestion } from "@/screens/apps/kept";
import type { App, Detection, Plan, ProjectPlan } from "@sdk/schema";
import type { DetectRequest } from "@sdk/source/detect";
import type { Claim } from "@sdk/source/identity";
import { type Edits, withEdits } from "@sdk/source/manifest";
import type { Selection } from "@sdk/source/select";

import type { ProjectRequest } from "./node";
import { NEW_RUN, type Run } from "./run";
import { changeSecrets, NO_SECRETS, type Secrets, type SecretsChange } from "./secrets";
import type { Project } from "./source/project";

export const STEPS = ["source", "settings", "secrets", "review", "deploy"] as const;
export type Step = (typeof STEPS)[number];

/** The manifest that is being edited. The form's edits stay apart from the text, so that undoing one restores it. */
export interface Draft {
  /** The manifest's path in the project; null if the settings are not from a file. */
  path: string | null;
  /** The text as it was read or detected. */
  original: string;
  /** The text as the YAML editor left it. */
  base: string;
  edits: Edits;
  detection?: Detection;
  /** The Procfile's process type, if it is not the default one. */
  process?: string;
  /** The user's choice of a process app, a Dockerfile or an image, which detection must follow. */
  wish?: Wish;
  /** Why nothing was detected. */
  problem?: ApiError;
}

export type Wish = Pick<DetectRequest, "source" | "dockerfile" | "image">;

/** What the user has chosen for a compose project. */
export interface ComposeOptions {
  file: string;
  name: string;
  profiles: string;
  without?: string;
  /** The lines of a .env file. */
  variables: string;
  /** "import" or "ship", by the folder's path. */
  folders: Record<string, string>;
  prune: boolean;
  pull?: boolean;
  includeEnvFiles: boolean;
}

export interface Compose {
  options: ComposeOptions;
  /** Absent until the node has planned these options. */
  planned?: { request: ProjectRequest; plan: ProjectPlan; selection: Selection };
}

/** What the node knows about the secrets of a valid manifest. */
export interface Checked {
  name: string;
  missing: string[];
  present: string[];
  own: string[];
}

export interface Review {
  name: string;
  manifest: string;
  /** The manifest before the user's edits. The node stores the differences, so that later deploys keep them. */
  unedited?: string;
  claim?: Claim;
  /** Take the image that the tag names now, although the app has volumes. */
  pull?: boolean;
  selection: Selection;
  plan: Plan;
  existing: App | undefined;
  /** The names of the secrets that the deploy stores for the mesh and for the app, and of those that the app keeps. */
  secrets: { shared: string[]; own: string[]; kept: string[] };
  warnings: string[];
  /** Risks that the user must accept one by one. */
  risks: { label: string; reason: string }[];
}

export interface Wizard {
  step: Step;
  busy: boolean;
  error?: ApiError;
  /** The app that the user came to redeploy. */
  target: string | null;
  project?: Project;
  draft?: Draft;
  /** Present while a compose file is chosen. Such a deploy has no steps for settings and secrets. */
  compose?: Compose;
  includeEnvFiles: boolean;
  files: { data: Selection | undefined; error: ApiError | undefined };
  checked?: Checked;
  secrets: Secrets;
  review?: Review;
  accepted: string[];
  run?: Run;
}

export type WizardEvent =
  | { type: "reset"; target: string | null }
  | { type: "working" }
  | { type: "failed"; error: ApiError }
  | { type: "back"; step: Step }
  | { type: "opened"; project: Project; draft: Draft; target?: string | null; error?: ApiError; compose?: Compose }
  | { type: "composed"; compose: Compose; error?: ApiError }
  | { type: "drafted"; draft: Draft; error?: ApiError }
  | { type: "edited"; edits: Edits }
  | { type: "typed"; text: string }
  | { type: "env-files"; include: boolean }
  | { type: "listed"; files: Wizard["files"] }
  | { type: "checked"; draft: Draft; checked: Checked }
  | { type: "secrets"; change: SecretsChange }
  | { type: "planned"; draft: Draft; review: Review }
  | { type: "accepted"; label: string; isAccepted: boolean }
  | { type: "pull"; pull: boolean }
  | { type: "started" }
  | { type: "progress"; run: Run }
  | { type: "secrets-stored" }
  | { type: "cancelled" };

const NO_FILES = { data: undefined, error: undefined };

export function initial(target: string | null = null): Wizard {
  return {
    step: "source",
    busy: false,
    target,
    includeEnvFiles: false,
    files: NO_FILES,
    secrets: NO_SECRETS,
    accepted: [],
  };
}

export function textOf(draft: Draft): string {
  return withEdits(draft.base, draft.edits);
}

export function isRunning(state: Wizard): boolean {
  return state.run !== undefined && !state.run.result;
}

/** Return whether the deploy is running but has changed nothing yet. */
export function canCancel(state: Wizard): boolean {
  return isRunning(state) && (state.run?.stage === "packing" || state.run?.stage === "uploading");
}

export function canStart(state: Wizard): boolean {
  if (state.compose) {
    const plan = state.compose.planned?.plan;
    const isSettled = !!plan?.folders.every((folder) => folder.choice);
    const reuse = plan && reuseQuestion(plan.project, plan.kept);
    return state.step === "review" && !state.busy && isSettled && (!reuse || state.accepted.includes(reuse.label));
  }
  return state.step === "review" && !!state.review?.risks.every((risk) => state.accepted.includes(risk.label));
}

export function reduce(state: Wizard, event: WizardEvent): Wizard {
  if (isRunning(state)) return whileRunning(state, event);
  const idle = { ...state, busy: false, error: undefined };
  switch (event.type) {
    case "reset":
      return initial(event.target);
    case "working":
      return { ...state, busy: true, error: undefined };
    case "failed":
      return { ...idle, error: event.error };
    case "back":
      if (STEPS.indexOf(event.step) > Math.min(STEPS.indexOf(state.step), STEPS.indexOf("secrets"))) return state;
      return { ...idle, step: event.step, review: undefined, run: undefined };
    case "opened": {
      const { project, draft, target = state.target, error, compose } = event;
      return { ...reopened(state, project, draft), target, step: compose ? "review" : "settings", error, compose };
    }
    case "composed":
      return { ...idle, step: "review", compose: event.compose, error: event.error, review: undefined, run: undefined };
    case "drafted": {
      const { draft, error } = event;
      return { ...idle, step: "settings", draft, error, compose: undefined, review: undefined, run: undefined };
    }
    case "edited":
      return state.draft
        ? { ...idle, draft: { ...state.draft, edits: { ...state.draft.edits, ...event.edits } } }
        : state;
    case "typed":
      return state.draft ? { ...state, busy: false, draft: { ...state.draft, base: event.text, edits: {} } } : state;
    case "env-files":
      return { ...state, includeEnvFiles: event.include };
    case "listed":
      return { ...state, files: event.files };
    case "checked":
      return { ...idle, step: "secrets", draft: event.draft, checked: event.checked, run: undefined };
    case "secrets":
      return { ...idle, secrets: changeSecrets(state.secrets, event.change, state.checked?.missing ?? []) };
    case "planned":
      return { ...idle, step: "review", draft: event.draft, review: event.review, accepted: [], run: undefined };
    case "pull":
      return state.review ? { ...state, review: { ...state.review, pull: event.pull } } : state;
    case "accepted": {
      const others = state.accepted.filter((label) => label !== event.label);
      return { ...state, accepted: event.isAccepted ? [...others, event.label] : others };
    }
    case "started":
      return canStart(state) ? { ...idle, step: "deploy", run: NEW_RUN } : state;
    default:
      return state;
  }
}

/** Accept only the deploy's own events, so that no click and no navigation can lose it. */
function whileRunning(state: Wizard, event: WizardEvent): Wizard {
  if (event.type === "progress") return { ...state, run: event.run };
  if (event.type === "cancelled" && canCancel(state)) return { ...state, step: "review", run: undefined };
  if (event.type !== "secrets-stored" || !state.checked || !state.review) return state;
  const { name, present, missing } = state.checked;
  const { own, kept } = state.review.secrets;
  const checked = { name, present: [...present, ...missing], missing: [], own: [...kept, ...own] };
  return { ...state, checked, secrets: { ...NO_SECRETS, importedFiles: state.secrets.importedFiles } };
}

/** Start with a project. If it is the same one again, as after a fix on disk, keep what the user has entered. */
function reopened(state: Wizard, project: Project, draft: Draft): Wizard {
  const old = state.project;
  const isSame =
    old?.root.name === project.root.name && (old.id === project.id || !(old.hasOrigin || project.hasOrigin));
  if (!isSame) return { ...initial(state.target), project, draft };
  const isUnchanged = state.draft?.path === draft.path && state.draft.original === draft.original;
  const { includeEnvFiles, secrets } = state;
  const kept = { includeEnvFiles, secrets, project: { ...project, id: old.id } };
  return { ...initial(state.target), ...kept, draft: isUnchanged ? state.draft : draft };
}
