/** Each app's draft, and the release that applies it. Both outlive the screen, and a sign-out forgets them. */

import { toast } from "sonner";
import { create } from "zustand";

import { api, lines } from "@/api/client";
import { asApiError, localError } from "@/api/errors";
import { withConsent } from "@/components/DetachQuestion";
import { currentOf, type Current, type Draft, NO_DRAFT, requestOf, sizeOf } from "@/screens/apps/settings/draft";
import { isDeployed, NEW_RUN, resultOf, type Run, withLine } from "@/screens/deploy/run";
import { onScopeLost, useScope } from "@/session/session";
import type { App, DeployLine } from "@sdk/schema";

interface Changes {
  draft: Draft;
  /** The latest attempt to apply the draft. */
  run?: Run;
}

const NO_CHANGES: Changes = { draft: NO_DRAFT };
const useStore = create<ReadonlyMap<string, Changes>>(() => new Map());
let signIn = new AbortController();

function update(app: string, change: (changes: Changes) => Changes): void {
  useStore.setState((all) => new Map(all).set(app, change(all.get(app) ?? NO_CHANGES)), true);
}

export function useChanges(app: string): Changes {
  return useStore((all) => all.get(app) ?? NO_CHANGES);
}

export function isApplying(run: Run | undefined): boolean {
  return run !== undefined && !run.result;
}

export interface Editor {
  draft: Draft;
  current: Current;
  /** True while the draft is being applied, and for a sign-in that may not deploy. */
  isLocked: boolean;
  edit: (change: (draft: Draft) => Draft) => void;
}

export function useEditor(app: App): Editor {
  const { draft, run } = useChanges(app.name);
  const isLocked = !useScope("deploy") || isApplying(run);
  const edit: Editor["edit"] = (change) => update(app.name, (old) => ({ draft: change(old.draft) }));
  return { draft, current: currentOf(app), isLocked, edit };
}

export function discardDraft(app: string): void {
  update(app, () => NO_CHANGES);
}

/** Forget an attempt that has ended, and keep the draft. */
export function dismissRun(app: string): void {
  update(app, (old) => (isApplying(old.run) ? old : { draft: old.draft }));
}

/** Apply a draft to the release `base`, and follow the rollout. After a failure the draft stays, to be corrected. */
export async function applyDraft(app: string, draft: Draft, base: number): Promise<void> {
  const { signal } = signIn;
  let run: Run = { ...NEW_RUN, stage: "rollout", status: "creating the release" };
  update(app, () => ({ draft, run }));
  try {
    const progress = withConsent((consent) => {
      const request = { params: { path: { name: app } }, body: { ...requestOf(draft), base, ...consent }, signal };
      return lines<DeployLine>(api.POST("/v1/apps/{name}/settings", { ...request, parseAs: "stream" }));
    });
    for await (const line of progress) {
      run = withLine(run, line);
      update(app, () => ({ draft, run }));
    }
    if (!run.result) throw localError("interrupted", "the node stopped reporting", { hint: "see the Releases tab" });
  } catch (failure) {
    if (signal.aborted) return;
    const error = asApiError(failure);
    run = { ...run, result: run.result ?? resultOf("error", error.message, { error }) };
  }
  const isDone = isDeployed(run.result);
  update(app, () => ({ draft: isDone ? NO_DRAFT : draft, run }));
  if (isDone) toast.success(`The changes to ${app} are applied`);
  else toast.error(`The changes to ${app} did not complete`);
}

onScopeLost("deploy", () => {
  signIn.abort();
  signIn = new AbortController();
  useStore.setState(new Map(), true);
});

addEventListener("beforeunload", (event) => {
  const isUnsaved = ({ draft, run }: Changes) => sizeOf(draft) > 0 && !isApplying(run);
  if ([...useStore.getState().values()].some(isUnsaved)) event.preventDefault();
});
