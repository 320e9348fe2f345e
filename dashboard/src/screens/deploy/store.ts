/** The wizard's store and its actions. It outlives the screen, so a deploy continues while the user looks elsewhere. */

import { toast } from "sonner";
import { create } from "zustand";

import { type ApiError, asApiError, localError } from "@/api/errors";
import { onScopeLost } from "@/session/session";
import { navigate } from "@/shell/route";

import { deploy } from "./deploy";
import { detectedDraft, fileDraft, firstDraft } from "./drafts";
import { parseEnv } from "./envFile";
import {
  canCancel,
  canStart,
  type Draft,
  initial,
  isRunning,
  reduce,
  textOf,
  type Wizard,
  type WizardEvent,
} from "./machine";
import { node } from "./node";
import { checkSettings, type Inputs, makeReview, secretsOf, selectFiles } from "./review";
import { isDeployed, resultOf, type Run } from "./run";
import type { Choice } from "./source/choice";
import { openProject } from "./source/project";
import { readText } from "./source/text";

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
  return work(async (state) => {
    const project = await openProject(choice);
    const previous = state.project?.root.name === project.root.name ? state.draft : undefined;
    // An abandoned redeploy must not lend its app to another project.
    const target = previous || !state.project ? state.target : requested;
    const draft = await firstDraft(project, target, previous);
    const isKept = previous?.original === draft.original;
    return { type: "opened", project, draft, target, error: await mistakeIn(isKept ? previous : draft) };
  });
}

/** Take the settings from a manifest file, or from detection if `path` is null. */
export function chooseSettings(path: string | null, process?: string, name?: string): Promise<void> {
  return work(async (state) => {
    const { project } = inputsOf(state);
    const draft = await (path
      ? fileDraft(project, path, state.target)
      : detectedDraft(project, name ?? state.target, process));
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
  if (!canStart(state) || !state.review) return;
  const { name } = state.review;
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
  await deploy(state.review, state.secrets, { onProgress, onSecretsStored }, running.signal);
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
    if (isDeployed(useWizard.getState().run?.result)) dispatch({ type: "reset", target: null });
  };
}

onScopeLost("deploy", () => {
  for (const controller of [working, listing, running]) controller.abort();
  useWizard.setState(initial(), true);
});

// Closing the tab ends a deploy whose release does not exist yet.
addEventListener("beforeunload", (event) => {
  const state = useWizard.getState();
  if (isRunning(state) && state.run?.release === null) event.preventDefault();
});
