/** The wizard's store and its actions. It outlives the screen, so a deploy continues while the user looks elsewhere. */

import { toast } from "sonner";
import { create } from "zustand";

import { type ApiError, asApiError, localError } from "@/api/errors";
import { onScopeLost } from "@/session/session";
import { navigate } from "@/shell/route";
import { COMPOSE_NAMES } from "@sdk/source/names";
import { readText } from "@sdk/source/text";

import { deployCompose, planCompose } from "./compose";
import { deploy } from "./deploy";
import { detectedDraft, detectImage, fileDraft, firstDraft } from "./drafts";
import { parseEnv } from "./envFile";
import {
  canCancel,
  canStart,
  type Compose,
  type ComposeOptions,
  type Draft,
  initial,
  isRunning,
  reduce,
  textOf,
  type Wish,
  type Wizard,
  type WizardEvent,
} from "./machine";
import { node } from "./node";
import { checkSettings, type Inputs, makeReview, secretsOf, selectFiles } from "./review";
import { isDeployed, resultOf, type Run } from "./run";
import type { Choice } from "./source/choice";
import { imageProject, openProject, type Project } from "./source/project";

export const useWizard = create<Wizard>(() => initial());

let working = new AbortController();
let listing = new AbortController();
let running = new AbortController();
let isShown = false;
/** The app in the screen's address. */
let requested: string | null = null;

export function dispatch(event: WizardEvent): void {
  const state = reduce(useWizard.getState(), event);
  // The user has edited something or gone back, so the result of the work in progress would be stale.
  if (!state.busy) working.abort();
  useWizard.setState(state, true);
}

/** Do one step's work, in place of any earlier one, and report its result. */
async function work(perform: (state: Wizard, signal: AbortSignal) => Promise<WizardEvent>): Promise<void> {
  if (isRunning(useWizard.getState())) return;
  working.abort();
  const { signal } = (working = new AbortController());
  dispatch({ type: "working" });
  const event = await perform(useWizard.getState(), signal).catch((error: unknown): WizardEvent => ({
    type: "failed",
    error: asApiError(error),
  }));
  if (!signal.aborted) dispatch(event);
}

function inputsOf(state: Wizard): Inputs {
  const { project, draft } = state;
  if (!project || !draft) throw localError("page", "choose a source first");
  return { ...state, project, draft };
}

/** Return why the node refuses a manifest file, so that the settings show it at once. */
async function mistakeIn(draft: Draft): Promise<ApiError | undefined> {
  return draft.path ? node.check(textOf(draft)).then(() => undefined, asApiError) : undefined;
}

export function openSource(choice: Choice): Promise<void> {
  return work(async (state, signal) => {
    const project = await openProject(choice);
    const previous = state.project?.root.name === project.root.name ? state.draft : undefined;
    // An abandoned redeploy must not lend its app to another project.
    const target = previous || !state.project ? state.target : requested;
    const draft = await firstDraft(project, target, previous);
    const options = await firstCompose(project, draft, target, previous && state.compose?.options);
    if (options) return { type: "opened", project, draft, target, ...(await composed(project, options, signal)) };
    const isKept = previous?.original === draft.original;
    return { type: "opened", project, draft, target, error: await mistakeIn(isKept ? previous : draft) };
  });
}

/** Choose the compose file if the project has no other app, or if the user has used that file before. */
async function firstCompose(project: Project, draft: Draft, target: string | null, earlier?: ComposeOptions) {
  if (earlier && project.composeFiles.includes(earlier.file)) return earlier;
  const file = COMPOSE_NAMES.find((name) => project.composeFiles.includes(name));
  const name = (file && target && (await node.findApp(target))?.container?.project) || "";
  return file && (name || draft.problem?.problem.code === "detect.unknown") ? composeOptions(file, name) : undefined;
}

export function composeOptions(file: string, name = ""): ComposeOptions {
  return { file, name, profiles: "", variables: "", folders: {}, prune: false, includeEnvFiles: false };
}

/** Plan a project. A refusal keeps the options, so that the user can correct them. */
function composed(project: Project, options: ComposeOptions, signal: AbortSignal) {
  return planCompose(project, options, signal).then(
    (compose): { compose: Compose; error?: ApiError } => ({ compose }),
    (error: unknown) => ({ compose: { options }, error: asApiError(error) }),
  );
}

export function planProject(options: ComposeOptions): Promise<void> {
  return work(async (state, signal) => ({
    type: "composed",
    ...(await composed(inputsOf(state).project, options, signal)),
  }));
}

export function openImage(image: string): Promise<void> {
  return work(async () => {
    const [, id] = await detectImage(image, requested ?? undefined);
    const project = await imageProject(image, id);
    const draft = await detectedDraft(project, requested, undefined, { image });
    return { type: "opened", project, draft, target: requested };
  });
}

/** Take the settings from a manifest file, or from detection if `path` is null. */
export function chooseSettings(path: string | null, process?: string, name?: string, wish?: Wish): Promise<void> {
  return work(async (state) => {
    const { project } = inputsOf(state);
    const draft = await (path
      ? fileDraft(project, path, state.target)
      : detectedDraft(project, name ?? state.target, process, wish));
    return { type: "drafted", draft, error: await mistakeIn(draft) };
  });
}

export async function listFiles(): Promise<void> {
  listing.abort();
  const { signal } = (listing = new AbortController());
  const state = useWizard.getState();
  const files = await selectFiles(inputsOf(state), signal).then(
    (data) => ({ data, error: undefined }),
    (error: unknown) => ({ data: undefined, error: asApiError(error) }),
  );
  if (!signal.aborted && useWizard.getState().project === state.project) dispatch({ type: "listed", files });
}

export function confirmSettings(): Promise<void> {
  return work(async (state) => ({ type: "checked", ...(await checkSettings(inputsOf(state))) }));
}

export function importEnvFile(path: string): Promise<void> {
  return work(async (state) => {
    const file = state.project?.envFiles.get(path);
    const env = parseEnv(file ? await readText(file, path) : "", path);
    if (env.values.size === 0) throw localError("env", `${path} sets no variables`);
    return { type: "secrets", change: { kind: "import", env, file: path } };
  });
}

export function planDeploy(): Promise<void> {
  return work(async (state) => {
    const inputs = inputsOf(state);
    const checked = { ...state.checked, ...(await secretsOf(state.checked?.name ?? "", textOf(inputs.draft))) };
    // A secret was removed since the user saw the list, so it needs a field.
    if (checked.missing.some((name) => !state.checked?.missing.includes(name))) {
      return { type: "checked", draft: inputs.draft, checked };
    }
    return { type: "planned", ...(await makeReview(inputs, checked)) };
  });
}

export async function startDeploy(): Promise<void> {
  const state = useWizard.getState();
  const { project, review } = state;
  const planned = state.compose?.planned;
  if (!canStart(state)) return;
  const name = planned?.plan.project ?? review?.name;
  const onProgress = (run: Run) => {
    dispatch({ type: "progress", run });
    if (!run.result || isShown) return;
    const action = { label: "Show", onClick: () => navigate("/deploy") };
    if (isDeployed(run.result)) toast.success(`${name} is deployed`, { action });
    else toast.error(`The deploy of ${name} did not succeed`, { action });
  };
  running = new AbortController();
  dispatch({ type: "started" });
  const onSecretsStored = () => dispatch({ type: "secrets-stored" });
  if (project && planned) await deployCompose(project, planned, { onProgress }, running.signal);
  else if (review) await deploy(review, state.secrets, { onProgress, onSecretsStored }, running.signal);
}

/** Cancel a deploy that has changed nothing yet, or stop following a release, which continues on the nodes. */
export function stopDeploy(): void {
  const state = useWizard.getState();
  running.abort();
  if (canCancel(state) || !state.run) return dispatch({ type: "cancelled" });
  const result = resultOf("unknown", "this page stopped following the rollout, which continues on the nodes");
  dispatch({ type: "progress", run: { ...state.run, result } });
}

/** Note that the screen is open for the app `target`, or for any app. Return the function to call on leaving it. */
export function enterScreen(target: string | null): () => void {
  const state = useWizard.getState();
  const isOtherApp = target !== null && target !== state.target && target !== state.review?.name;
  if (isOtherApp || !state.project) dispatch({ type: "reset", target });
  isShown = true;
  requested = target;
  return () => {
    isShown = false;
    // The next visit starts afresh. Only a running deploy ignores this, and its result waits for that visit.
    dispatch({ type: "reset", target: null });
  };
}

onScopeLost("deploy", () => {
  for (const controller of [working, listing, running]) controller.abort();
  useWizard.setState(initial(), true);
});

// Closing the tab ends a deploy that the node has not received yet.
addEventListener("beforeunload", (event) => {
  const state = useWizard.getState();
  if (isRunning(state) && state.run?.stage !== "rollout") event.preventDefault();
});
